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
  # Failover needs two of three votes.
  minReplicas: 3
  maxReplicas: 10
  metrics:
    # Scales by connections, because idle clients use memory and descriptors but almost no CPU.
    - type: Pods
      pods:
        metric:
          name: starling_connections
        target:
          type: AverageValue
          # 60 % of limits.connections (20,000), which leaves room for the clients of a failed node.
          averageValue: "12000"
  behavior:
    scaleUp:
      # Ignores the brief spike that a restart causes.
      stabilizationWindowSeconds: 30
      policies:
        - type: Percent
          value: 100
          periodSeconds: 60
    scaleDown:
      # Removing a pod disconnects its clients, so wait ten minutes.
      stabilizationWindowSeconds: 600
      policies:
        # One pod at a time, with time to drain and to restore replicas.
        - type: Pods
          value: 1
          periodSeconds: 300
