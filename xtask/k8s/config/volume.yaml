---
apiVersion: v1
kind: PersistentVolume
metadata:
  name: "@NAME@"
spec:
  storageClassName: local
  # The size is not enforced.
  capacity: {storage: 100Gi}
  accessModes: ["@MODE@"]
  local: {path: "/var/lib/cluster/volumes/@NAME@"}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]
