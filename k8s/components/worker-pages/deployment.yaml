# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: starling-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          ports:
            - name: http
              containerPort: 8080
          startupProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
            failureThreshold: 300
