# Autoscaling by connections. Needs `starling_connections` in the custom metrics API; see prometheus-adapter.yaml.
#
# `kubectl apply` resets `replicas` to 1 when a manifest stops setting it. Before you add this component to a running
# installation, make kubectl forget that it set the field:
#
#   kubectl annotate statefulset starling kubectl.kubernetes.io/last-applied-configuration-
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
