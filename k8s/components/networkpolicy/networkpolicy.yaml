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
  policyTypes: ["Ingress", "Egress"]
  ingress:
    # The client port is open to all sources.
    - ports:
        - port: http
          protocol: TCP
    # The admin port is open to Prometheus and to labelled pods. Network plugins always admit the kubelet's probes.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
        - podSelector:
            matchLabels:
              starling-api: "yes"
      ports:
        - port: admin
          protocol: TCP
    # The mesh port is open only to other nodes.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: starling
      ports:
        - port: mesh
          protocol: UDP
  egress:
    # To the other nodes.
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: starling
      ports:
        - port: mesh
          protocol: UDP
    # DNS to any destination, because some clusters run a resolver on each machine.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Add rules for [backend], [bridge.redis] and auth.jwt.jwks if you use them.
