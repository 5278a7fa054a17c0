# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: starling
  policyTypes:
    - Ingress
    - Egress
  ingress:
    - ports:
        - port: http
          protocol: TCP
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
        - podSelector:
            matchLabels:
              starling-api: 'yes'
      ports:
        - port: admin
          protocol: TCP
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: starling
      ports:
        - port: mesh
          protocol: UDP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: starling
      ports:
        - port: mesh
          protocol: UDP
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
