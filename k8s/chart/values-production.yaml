# For public deployments: clients need tokens, backends use the HTTP API with a key, and a network policy restricts
# traffic. It needs one machine for each node. k8s/overlays/production is rendered from these values.

config:
  server:
    # Networks whose X-Forwarded-For is trusted. List those of your ingress or load balancer, or all clients share one
    # address in limits.per_ip.
    trusted_proxies: []
    # Other origins that may connect, such as "https://www.example.com".
    allowed_origins: []
  auth:
    # Your backend signs tokens with this key (docs/how-to/authenticate.md).
    jwt:
      key_file: /etc/starling-key/jwt.key
  drain:
    # Gives external load balancers time to notice that the pod is not ready.
    delay: 5s
  # Authenticated users may use every room. Replace this with your own rules (docs/how-to/authenticate.md).
  namespace:
    - name: /
      allow_join: authenticated
      allow_publish: member
      allow_history: member
      allow_presence: member

api:
  enabled: true

networkPolicy:
  enabled: true

# Two nodes on one machine could lose both copies of a slot.
requireSeparateMachines: true

persistence:
  # Prevents a force-deleted pod from writing beside its replacement. Needs a CSI driver; otherwise use ReadWriteOnce.
  accessMode: ReadWriteOncePod

resources:
  requests:
    cpu: "1"
    memory: 1Gi
  limits:
    memory: 2Gi
