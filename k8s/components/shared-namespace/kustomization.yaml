# For several installations in one namespace, each with its own `namePrefix` or `nameSuffix`. Add it to every one of
# them, as the last component: it narrows all selectors to the installation's own pods.
#
# Add it to a running installation only if `kubectl get pods -l starling-cluster` lists all its pods. Otherwise apply
# once without it, or the Services would lose their endpoints.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  - target: {kind: Service, labelSelector: app.kubernetes.io/name=starling}
    patch: |-
      - {op: add, path: /spec/selector/starling-cluster, value: starling}
  - target: {kind: PodDisruptionBudget|PodMonitor, name: starling, labelSelector: app.kubernetes.io/name=starling}
    patch: |-
      - {op: add, path: /spec/selector/matchLabels/starling-cluster, value: starling}
  - target: {kind: NetworkPolicy, name: starling}
    patch: |-
      - {op: add, path: /spec/podSelector/matchLabels/starling-cluster, value: starling}
      - {op: add, path: /spec/ingress/2/from/0/podSelector/matchLabels/starling-cluster, value: starling}
      - {op: add, path: /spec/egress/0/to/0/podSelector/matchLabels/starling-cluster, value: starling}
