# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: StatefulSet
    name: starling
  minReplicas: 3
  maxReplicas: 10
  metrics:
    - type: Pods
      pods:
        metric:
          name: starling_connections
        target:
          type: AverageValue
          averageValue: '12000'
  behavior:
    scaleDown:
      policies:
        - periodSeconds: 300
          type: Pods
          value: 1
      stabilizationWindowSeconds: 600
    scaleUp:
      policies:
        - periodSeconds: 60
          type: Percent
          value: 100
      stabilizationWindowSeconds: 30
