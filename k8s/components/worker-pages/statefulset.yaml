apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  template:
    spec:
      containers:
        - name: starling
          env:
            - name: STARLING_WORKERS__SERVE_HTTP
              value: "true"
