# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: v1
kind: Service
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  type: ClusterIP
  sessionAffinity: None
  internalTrafficPolicy: Cluster
  selector:
    app.kubernetes.io/name: starling
  ports:
    - name: http
      port: 80
      targetPort: http
      protocol: TCP
      appProtocol: http
