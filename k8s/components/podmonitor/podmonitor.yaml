# Scrapes every pod's admin port, including pods that are not ready, such as draining ones.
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
  # The alerts use it to keep the installations of one namespace apart.
  podTargetLabels: [starling-cluster]
  podMetricsEndpoints:
    - port: admin
      path: /metrics
      interval: 15s
