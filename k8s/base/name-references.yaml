# Fields that name another object, so that `namePrefix` and `nameSuffix` rename them with it.
nameReference:
  # The seeds. With a stale name, the nodes would not find each other.
  - kind: Service
    version: v1
    fieldSpecs:
      - kind: StatefulSet
        path: spec/template/metadata/annotations/starling-headless-service
  # The label of the pods, and every selector that may use it.
  - kind: StatefulSet
    group: apps
    fieldSpecs:
      - kind: StatefulSet
        path: spec/template/metadata/labels/starling-cluster
      - kind: StatefulSet
        path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/starling-cluster
      - kind: StatefulSet
        path: spec/template/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels/starling-cluster
      - kind: Service
        path: spec/selector/starling-cluster
      - kind: PodDisruptionBudget
        path: spec/selector/matchLabels/starling-cluster
      - kind: PodMonitor
        path: spec/selector/matchLabels/starling-cluster
      - kind: NetworkPolicy
        path: spec/podSelector/matchLabels/starling-cluster
      - kind: NetworkPolicy
        path: spec/ingress/from/podSelector/matchLabels/starling-cluster
      - kind: NetworkPolicy
        path: spec/egress/to/podSelector/matchLabels/starling-cluster
