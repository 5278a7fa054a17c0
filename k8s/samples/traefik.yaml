# Traefik passes WebSockets and does not buffer by default, so it needs no annotations. It replaces a client's
# X-Forwarded-* headers, which the nodes trust, unless `forwardedHeaders.insecure` is set.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  ingressClassName: traefik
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
