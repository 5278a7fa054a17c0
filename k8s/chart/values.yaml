# k8s/base is rendered from these defaults. values-production.yaml adds tokens, API keys and a network policy.
# docs/how-to/kubernetes.md is the guide, and docs/reference/kubernetes.md has the rare cases.

# Failover needs two of three votes. 0 stops all nodes and keeps their volumes, even with autoscaling.
replicas: 3
# Moves clients to other pods after a scale-out or a rollout, and from a pod whose packets wait a second. A moved client
# reconnects. Use it with autoscaling. It sets config.cluster.balance to "even".
balance: false

image:
  repository: starling
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
# For the nodes and the workers, such as [{name: registry}].
imagePullSecrets: []

# Your Socket.IO application's unedited image, which then runs under `starling start` in each node's pod.
application:
  image: ""
  # Default: that of Kubernetes.
  pullPolicy: null
  # The image's entry script, such as [docker-entrypoint.sh]. It runs first, and gets `starling start` as its arguments.
  entrypoint: []
  # The command that starts the server, such as [node, server.js].
  command: []
  # The port on which the application listens. The chart does not set PORT.
  port: null
  # Flags of `starling start`, such as [--recover, --workers=2].
  flags: []
  # Names of the events that are stored, and replayed to a client that joins later, such as ["chat message"].
  replay: []
  # Names of the events of which each room keeps the newest for every join, such as [score].
  retain: []
  # The rules that keep each room in one process, such as ["event:join[0].game"]. They set config.workers.route_by.
  routeBy: []
  env: []
  envFrom: []
  # For the application and the node together. Default: `resources`.
  resources: {}
  # Of the container. By default it has the image's user and a writable root.
  securityContext: {}

# Replaces the prefix of all object names. Default: the release name, plus "-starling" unless it contains "starling".
fullnameOverride: ""

# The nodes' configuration, with the sections and keys of starling.toml (docs/reference/configuration-keys.md).
# The chart sets the addresses, the seeds, the key files and drain.grace, and derives cluster.expected_nodes from the
# replicas. Without an `auth` section any client may connect, and the chart refuses to create an Ingress or an external
# Service.
config:
  log:
    format: json
  # Only the namespaces listed here exist, and actions are denied unless allowed.
  namespace:
    - name: /
      allow_join: anonymous
      allow_publish: member
      allow_history: member
      allow_presence: member

# Whether a changed `config` restarts the nodes one at a time. With false, they apply only the reloadable keys, about a
# minute later.
restartOnConfigChange: true

# A Secret of your own, mounted at /etc/starling-key. It needs cluster.key and admin.key, and publish.key, worker.key
# and jwt.key if you use them. Set it with `helm template` and Argo CD, which cannot see that a Secret already exists.
# Default: the chart generates NAME-cluster-key with all five, and never changes or deletes it.
existingSecret: ""

service:
  type: ClusterIP
  # Default: 80, or 443 with `tls`.
  port: null
  annotations: {}

# The HTTP API for backends in the cluster: http://NAME-admin:3001, with publish.key.
api:
  enabled: false

# TLS on the client port, from a Secret of type kubernetes.io/tls. Nodes reload a renewed certificate.
tls:
  secretName: ""

# Exposes the Socket.IO path, or every path with application.image, config.server.upstream or config.workers.serve_http.
# k8s/samples has the annotations for common controllers. Without application.image, add the controller's networks to
# config.server.trusted_proxies.
ingress:
  enabled: false
  className: ""
  host: ""
  # A Secret with the certificate for `host`.
  tlsSecretName: ""
  annotations: {}

# Kubernetes does not allow changing these after the installation.
persistence:
  # config.store.max_bytes defaults to 40 % of it: at that limit the store evicts history, whereas a full disk fails
  # writes.
  size: 10Gi
  # Default: the cluster's default class.
  storageClass: ""
  accessMode: ReadWriteOnce

resources:
  requests:
    cpu: 500m
    memory: 512Mi
  # No CPU limit: throttling shows up as tail latency.
  limits:
    memory: 1Gi

# Nodes prefer separate zones and machines. With true, a node stays Pending rather than share a machine with another.
requireSeparateMachines: false
# The pod label that sets cluster.zone; "" for none. Kubernetes 1.35 and later copy this one from the pod's machine.
zoneLabel: topology.kubernetes.io/zone
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# An existing ServiceAccount for the pods of the nodes and of the workers, as for a cloud's workload identity.
serviceAccountName: ""
# Gives those pods its token for the Kubernetes API, which Starling itself does not use.
automountServiceAccountToken: false

# How long a pod that is being deleted serves as before, so that balancers stop routing to it before its drain. A cloud
# balancer that sends traffic directly to the pods needs 15 to 70 s.
preStopSeconds: 5
# The time for preStopSeconds and the drain together. Default: preStopSeconds plus 115. Raise it with
# config.drain.window. With application.image, that window defaults to 40 s less than the drain's time, and to 60 s at most.
terminationGracePeriodSeconds: null
# The pause between two pods of a rolling update.
minReadySeconds: 10
# A rolling update replaces only the pods with this ordinal or a higher one. Raise it for a canary.
partition: 0

podAnnotations: {}
podLabels: {}
# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# For example, to mount the secret of [backend] or a certificate authority.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Scales by connections. Needs `starling_connections` in the custom metrics API: see
# k8s/components/hpa/prometheus-adapter.yaml. With application.image, it scales by CPU time instead.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 10
  # For `helm template` and Argo CD: leaves the count out, so that an apply does not reset it. On a running
  # installation, first follow "Autoscaling" in docs/reference/kubernetes.md.
  omitReplicas: false
  # Per node: 60 % of the default limits.connections, which leaves room for the clients of a failed node.
  connections: 12000
  # With application.image: the target, as a percentage of the pod's CPU request.
  cpuPercent: 70
  # Removing a pod disconnects its clients, so scale down late, and one pod at a time.
  behavior:
    scaleUp:
      # Ignores the brief spike that a restart causes.
      stabilizationWindowSeconds: 30
      policies:
        - type: Percent
          value: 100
          periodSeconds: 60
    scaleDown:
      stabilizationWindowSeconds: 600
      policies:
        - type: Pods
          value: 1
          periodSeconds: 300

# Network plugins without policy support ignore it.
networkPolicy:
  enabled: false
  # The admin port is open to this namespace, and to pods labelled `starling-api: "yes"`.
  monitoringNamespace: monitoring
  # Further rules. Add egress for [backend], [bridge.redis] and auth.jwt.jwks if you use them. With application.image,
  # all egress is allowed unless extraEgress has a rule.
  extraIngress: []
  extraEgress: []

# A PodMonitor, alerts and a Grafana dashboard. Needs the Prometheus Operator.
monitoring:
  enabled: false
  # kube-prometheus-stack selects only monitors and rules with the label `release: ITS-RELEASE-NAME`.
  labels: {}

# An application that calls `useStarling`, in pods of its own (docs/how-to/workers.md).
workers:
  # Puts the nodes in worker mode.
  enabled: false
  # The application's image. Its container gets STARLING_URL and STARLING_KEY, to pass to `useStarling`. Without an
  # image, you run the workers yourself.
  image: ""
  pullPolicy: IfNotPresent
  replicas: 2
  command: []
  args: []
  env: []
  envFrom: []
  # The application's own HTTP port, if it has one. It gets a probe and the Service NAME-worker, which
  # config.workers.serve_http does not need.
  port: null
  # A free port, such as 3003. The worker package serves its state there, and the pod is ready only while it is linked
  # to a node. Leave it unset only for a package that does not read STARLING_READY_PORT: its pods would never be ready.
  readyPort: null
  # Set a CPU request: on a busy machine, a pod without one gets almost no CPU.
  resources: {}
  podAnnotations: {}
  # The default user is `node` in the official Node.js images.
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 1000
    seccompProfile:
      type: RuntimeDefault
  nodeSelector: {}
  tolerations: []
