# Fields that `namePrefix` and `nameSuffix` must rename, as in the base.
nameReference:
  - kind: Service
    version: v1
    fieldSpecs:
      - kind: Deployment
        path: spec/template/metadata/annotations/starling-nodes
  - kind: StatefulSet
    group: apps
    fieldSpecs:
      - kind: Deployment
        path: spec/selector/matchLabels/app.kubernetes.io\/instance
      - kind: Deployment
        path: spec/template/metadata/labels/app.kubernetes.io\/instance
      - kind: Deployment
        path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/app.kubernetes.io\/instance
      - kind: PodDisruptionBudget
        path: spec/selector/matchLabels/app.kubernetes.io\/instance
