# The cluster tolerates the loss of one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: starling
spec:
  maxUnavailable: 1
  # A crash-looping pod must not block a machine drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {}
