# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
- op: add
  path: /spec/egress/-
  value:
    to:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: starling-worker
    ports:
      - protocol: TCP
        port: http
