# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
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
              value: 'true'
