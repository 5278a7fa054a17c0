# GKE Gateway controller. It refuses routes with `timeouts`, so a GKE policy sets the WebSocket timeout. Health checks
# use the admin port: in the production network policy, add ipBlocks for 35.191.0.0/16 and 130.211.0.0/22 beside
# `monitoring`.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  parentRefs:
    # Your gateway, of the class `gke-l7-global-external-managed` for instance.
    - name: public
  hostnames: [chat.example.com]
  rules:
    - matches:
        # Expose only the Socket.IO path.
        - path:
            type: PathPrefix
            value: /socket.io/
      # The nodes trust these headers, so a client must not set them. The gateway writes X-Forwarded-For and -Proto.
      filters:
        - type: RequestHeaderModifier
          requestHeaderModifier:
            remove:
              - Forwarded
              - X-Real-IP
              - X-Forwarded-Host
              - X-Forwarded-Port
              - X-Forwarded-Prefix
              - X-Forwarded-Protocol
              - X-Forwarded-Scheme
              - X-Forwarded-Server
              - X-Forwarded-Ssl
      backendRefs:
        - name: starling
          port: 80
---
apiVersion: networking.gke.io/v1
kind: GCPBackendPolicy
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  targetRef:
    group: ""
    kind: Service
    name: starling
  default:
    # Without this, WebSockets are closed after 30 s, even active ones.
    timeoutSec: 86400
    connectionDraining:
      # Keeps connections open during a drain.
      drainingTimeoutSec: 120
---
apiVersion: networking.gke.io/v1
kind: HealthCheckPolicy
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  targetRef:
    group: ""
    kind: Service
    name: starling
  default:
    checkIntervalSec: 5
    timeoutSec: 2
    unhealthyThreshold: 2
    config:
      type: HTTP
      httpHealthCheck:
        portSpecification: USE_FIXED_PORT
        # With the chart's application.image, the admin port is 17948.
        port: 3001
        requestPath: /readyz
