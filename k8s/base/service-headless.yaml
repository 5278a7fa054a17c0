# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: v1
kind: Service
metadata:
  name: starling-headless
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: starling
  ports:
    - name: mesh
      port: 3002
      targetPort: mesh
      protocol: UDP
