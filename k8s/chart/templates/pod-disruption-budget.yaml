# The cluster tolerates the loss of one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "starling.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  # A crash-looping pod must not block a machine drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "starling.selector" . | nindent 6 }}
