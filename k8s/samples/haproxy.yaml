# HAProxy Technologies' Kubernetes Ingress Controller. Its default timeouts are sufficient: 50 s for a response, and an
# hour for an idle WebSocket (timeout-tunnel, set only in its ConfigMap).
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
  annotations:
    # Reconnecting clients go to the restarted node, so a rolling update moves each client only once.
    haproxy.org/load-balance: leastconn
    # The nodes trust these headers, so a client must not set them. The controller writes X-Forwarded-Proto.
    haproxy.org/request-set-header: |
      X-Forwarded-For %[src]
      X-Forwarded-Host %[req.hdr(host)]
spec:
  ingressClassName: haproxy
  tls:
    - hosts: [chat.example.com]
      secretName: chat-example-com
  rules:
    - host: chat.example.com
      http:
        paths:
          # Expose only the Socket.IO path.
          - path: /socket.io/
            pathType: Prefix
            backend:
              service:
                name: starling
                port:
                  name: http
