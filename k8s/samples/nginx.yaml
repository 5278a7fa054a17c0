# F5's NGINX Ingress Controller (nginx.org annotations). The community's ingress-nginx (nginx.ingress.kubernetes.io) is
# no longer maintained; it passes WebSockets and unbuffered responses by default. Both write X-Forwarded-For, -Proto,
# -Host and -Port, which the nodes trust.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
  annotations:
    # Without this, upgrades are not forwarded and clients keep polling.
    nginx.org/websocket-services: starling
    # Do not delay poll responses.
    nginx.org/proxy-buffering: "False"
    # Longer than the 45 s heartbeat interval and timeout.
    nginx.org/proxy-read-timeout: 60s
    nginx.org/proxy-send-timeout: 60s
    # Reconnecting clients go to the restarted node, so a rolling update moves each client only once.
    nginx.org/lb-method: least_conn
    # A draining node refuses new sessions with 503 and no side effects, so retry on the next node.
    nginx.org/proxy-next-upstream: error timeout http_503
    # Otherwise nginx avoids a pod for 10 s after one 503, which all pods send while the only worker restarts.
    nginx.org/max-fails: "0"
spec:
  ingressClassName: nginx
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
