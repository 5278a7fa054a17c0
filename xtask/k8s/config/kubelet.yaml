apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: /var/lib/cluster/plugins
authentication:
  x509: {clientCAFile: /var/lib/cluster/ca.crt}
  webhook: {enabled: false}
authorization: {mode: AlwaysAllow}
clusterDNS: ["@ADDRESS@"]
clusterDomain: cluster.local
resolvConf: ""
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
# The defaults of these two need CAP_SYS_RESOURCE.
oomScoreAdj: 0
maxOpenFiles: @OPEN_FILES@
# The machine is shared with other work. A full disk must not evict pods or delete images, which cannot be pulled again.
evictionHard: {memory.available: 0%}
imageGCHighThresholdPercent: 100
