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
          # The readiness probe covers only the link, so a version that never listens would replace the running one.
          startupProbe:
            tcpSocket:
              port: http
            periodSeconds: 2
            failureThreshold: 300
