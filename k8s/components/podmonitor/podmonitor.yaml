# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: starling
  podTargetLabels:
    - starling-cluster
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
