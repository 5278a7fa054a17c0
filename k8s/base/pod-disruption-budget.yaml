# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: starling
