# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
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
