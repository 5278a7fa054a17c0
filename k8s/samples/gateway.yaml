# Gateway API (Envoy Gateway, Istio, Traefik and others). GKE refuses routes with `timeouts`; use gke.yaml there.
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  parentRefs:
    # Your gateway.
    - name: public
  hostnames: [chat.example.com]
  rules:
    - matches:
        # Expose only the Socket.IO path.
        - path:
            type: PathPrefix
            value: /socket.io/
      # A WebSocket is one request that lasts for hours.
      timeouts:
        request: 0s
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
