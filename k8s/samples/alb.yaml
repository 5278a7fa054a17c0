# AWS Application Load Balancer, with the AWS Load Balancer Controller. Health checks use the admin port: in the
# production network policy, add an ipBlock for the balancer's subnets beside `monitoring`.
# The balancer cannot remove a client's headers: of X-Forwarded-*, rely only on -For, -Proto and -Port.
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
  annotations:
    alb.ingress.kubernetes.io/scheme: internet-facing
    # Routes directly to the pods.
    alb.ingress.kubernetes.io/target-type: ip
    alb.ingress.kubernetes.io/listen-ports: '[{"HTTPS": 443}]'
    alb.ingress.kubernetes.io/certificate-arn: arn:aws:acm:REGION:ACCOUNT:certificate/ID
    # Longer than the 45 s heartbeat interval and timeout.
    alb.ingress.kubernetes.io/load-balancer-attributes: idle_timeout.timeout_seconds=120
    # Keeps connections open during a drain, and sends new ones to the least loaded node.
    alb.ingress.kubernetes.io/target-group-attributes: >-
      deregistration_delay.timeout_seconds=120,load_balancing.algorithm.type=least_outstanding_requests
    # With the chart's application.image, the admin port is 17948.
    alb.ingress.kubernetes.io/healthcheck-port: "3001"
    alb.ingress.kubernetes.io/healthcheck-path: /readyz
    alb.ingress.kubernetes.io/healthcheck-interval-seconds: "5"
    alb.ingress.kubernetes.io/healthcheck-timeout-seconds: "2"
spec:
  ingressClassName: alb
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
