# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  minReadySeconds: 2
  template:
    spec:
      containers:
        - name: starling
          env:
            - name: STARLING_DRAIN__WINDOW
              value: 5s
            - name: STARLING_STORE__MAX_BYTES
              value: 512MiB
          resources:
            limits:
              memory: 384Mi
            requests:
              cpu: 50m
              memory: 96Mi
