# Autoscaling by connections. Needs `starling_connections` in the custom metrics API; see prometheus-adapter.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - autoscaler.yaml

patches:
  # Otherwise every `kubectl apply` would reset the replica count.
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      - op: remove
        path: /spec/replicas
