# Autoscaling by connections. Needs `starling_connections` in the custom metrics API; see prometheus-adapter.yaml.
#
# The StatefulSet keeps `replicas`, so every apply resets the count to it until you add components/omit-replicas.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - autoscaler.yaml
