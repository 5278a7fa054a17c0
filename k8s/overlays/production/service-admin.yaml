# The HTTP API for backends in the cluster: http://starling-admin:3001/api/publish, with a key from `starling-auth`.
# Do not expose it through an Ingress.
apiVersion: v1
kind: Service
metadata:
  name: starling-admin
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: starling
  ports:
    - name: admin
      port: 3001
      targetPort: admin
      protocol: TCP
      appProtocol: http
