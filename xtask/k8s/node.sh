#!/usr/bin/env bash
# Process 1 of the cluster's namespaces: isolates them from the machine, starts Kubernetes, and then reaps orphans.
# Only cluster.sh runs it.
set -euo pipefail
[[ $$ == 1 ]] || { echo "node.sh must be process 1 of new namespaces" >&2; exit 1; }

here=$(dirname "$(readlink -f "$0")")
folder=$1 cni_plugins=$2 family=$3
# The bridge's address is also that of the node, the API server and DNS. `host` is its form in a URL.
if [[ $family == 6 ]]; then
  address=fd00:244::1 host=[fd00:244::1] pods=fd00:244::/64 services=fd00:96::/112 anywhere=::/0
else
  address=10.244.0.1 host=10.244.0.1 pods=10.244.0.0/22 services=10.96.0.0/16 anywhere=0.0.0.0/0
fi
# A volume is used once, because no provisioner erases it.
volumes_per_access_mode=80
export HOME=/var/lib/cluster KUBECONFIG=/var/lib/cluster/kubeconfig

isolate_mounts() {
  local mounts links point type options setting
  # Kubelet, containerd and CNI have fixed paths in these folders.
  mount -t tmpfs tmpfs /run
  mount --bind "$folder/state" /var/lib
  mount --bind "$folder/log" /var/log
  cd "$HOME"

  # Mounted again, each hierarchy shows the cluster's cgroup as its root.
  mounts=$(grep ' /sys/fs/cgroup/[^ ]* cgroup ' /proc/mounts)
  mapfile -t links < <(find /sys/fs/cgroup -maxdepth 1 -type l -printf '%l %p\n')
  mount -t sysfs sysfs /sys
  mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
  while read -r _ point type options _; do
    mkdir "$point"
    mount -t "$type" -o "$(sed -E 's/,release_agent=[^,]*//' <<<"$options")" cgroup "$point"
  done <<<"$mounts"
  for point in "${links[@]}"; do ln -s "${point% *}" "${point#* }"; done

  # The kubelet writes these settings, which apply to the whole machine. It gets copies.
  for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}; do
    mkdir -p "sysctl/${setting%/*}"
    cat "/proc/sys/$setting" >"sysctl/$setting"
    mount --bind "sysctl/$setting" "/proc/sys/$setting"
  done

  # The kubelet needs shared mounts. `unshare` made all mounts private first, so none is shared with the machine.
  mount --make-rshared /
}

# There is no default route and no link to the machine. The settings belong to the network namespace.
create_network() {
  hostname node-1
  if [[ $family == 6 ]]; then
    echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad
    echo 1 | tee /proc/sys/net/ipv6/conf/all/forwarding >/proc/sys/net/bridge/bridge-nf-call-ip6tables
  else
    echo 1 | tee /proc/sys/net/ipv4/ip_forward >/proc/sys/net/bridge/bridge-nf-call-iptables
  fi
  ip link set lo up
  # Without a fixed MAC address, a bridge takes that of a pod, and changes it when the pod ends.
  ip link add cni0 up address 02:00:00:00:00:01 type bridge
  # A port that is always up, because IPv6 does not use the address of a bridge without one.
  ip link add keep0 up master cni0 type veth peer name keep1
  ip link set keep1 up
  ip address add "$address/${pods#*/}" dev cni0
  ip route add "$services" dev cni0
}

# One certificate serves every component as server, client and service account key. Only this machine can use it.
configure() {
  local file new=(openssl req -x509 -newkey rsa:2048 -nodes -days 365)
  "${new[@]}" -subj /CN=ca -keyout ca.key -out ca.crt 2>/var/log/openssl.log
  "${new[@]}" -subj /O=system:masters/CN=admin -keyout admin.key -out admin.crt -CA ca.crt -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$address" 2>>/var/log/openssl.log
  for file in "$here"/config/*; do
    sed -e "s|@ADDRESS@|$address|; s|@HOST@|$host|; s|@PODS@|$pods|; s|@ANYWHERE@|$anywhere|" \
      -e "s|@CNI_PLUGINS@|$cni_plugins|; s|@OPEN_FILES@|$(ulimit -Hn)|" "$file" >"${file##*/}"
  done
  mkdir cni
  mv bridge.conflist cni
  # `kubectl config` must not change the file that the components use.
  install -m 600 kubeconfig user.kubeconfig
}

start() { "$@" &>"/var/log/$1.log" & }

wait_for() {
  echo "waiting for: $*"
  until "$@" &>/dev/null; do sleep 0.5; done
}

start_kubernetes() {
  local image single=(--kubeconfig kubeconfig --leader-elect=false --secure-port 0)
  start etcd --data-dir etcd
  start containerd --config containerd.toml
  # The watch cache falls behind with this etcd version, which cannot report the progress of a watch.
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --bind-address "$address" \
    --service-cluster-ip-range "$services" --authorization-mode RBAC --client-ca-file ca.crt --watch-cache=false \
    --tls-cert-file admin.crt --tls-private-key-file admin.key \
    --service-account-key-file admin.crt --service-account-signing-key-file admin.key \
    --service-account-issuer https://kubernetes.default.svc \
    --kubelet-client-certificate admin.crt --kubelet-client-key admin.key --kubelet-preferred-address-types InternalIP
  wait_for ctr version
  for image in "$folder"/images/*.tar; do ctr --namespace k8s.io images import "$image"; done
  wait_for kubectl get --raw /readyz
  start kube-controller-manager "${single[@]}" --root-ca-file ca.crt --service-account-private-key-file admin.key \
    --flex-volume-plugin-dir "$HOME/plugins" --horizontal-pod-autoscaler-sync-period 5s
  start kube-scheduler "${single[@]}"
  start kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip "$address"
  # With a conntrack limit, kube-proxy would write settings of the whole machine.
  start kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr "$pods" --oom-score-adj 0 \
    --conntrack-max-per-core 0
  start coredns -conf Corefile
}

create_volumes() {
  local mode number name
  kubectl create -f storage-class.yaml
  for mode in ReadWriteOnce ReadWriteOncePod; do
    for number in $(seq $volumes_per_access_mode); do
      name=${mode,,}-$number
      mkdir -p "volumes/$name"
      sed "s|@NAME@|$name|; s|@MODE@|$mode|" volume.yaml
    done
  done | kubectl create --validate=false -f - >/dev/null
}

isolate_mounts
create_network
configure
start_kubernetes
create_volumes
wait_for kubectl wait --for=condition=Ready node/node-1
wait_for kubectl get serviceaccount default
touch ready
wait
