# AWS Network Load Balancer with the PROXY protocol, using the AWS Load Balancer Controller.
# The nodes refuse all connections unless their configuration has:
#
#   [server]
#   trusted_proxies = ["10.0.0.0/16"]    # the subnets of the balancer
#   proxy_protocol = true
#
# Health checks use the admin port, so allow these subnets in the production network policy. TLS terminates at the node:
# add the `tls` component.
apiVersion: v1
kind: Service
metadata:
  name: starling-public
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
  annotations:
    service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing
    # Routes directly to the pods.
    service.beta.kubernetes.io/aws-load-balancer-nlb-target-type: ip
    service.beta.kubernetes.io/aws-load-balancer-proxy-protocol: "*"
    # Keeps connections open during a drain. By default, the balancer closes all connections of a node that is not ready.
    service.beta.kubernetes.io/aws-load-balancer-target-group-attributes: >-
      deregistration_delay.timeout_seconds=120,target_health_state.unhealthy.connection_termination.enabled=false,target_health_state.unhealthy.draining_interval_seconds=120
    service.beta.kubernetes.io/aws-load-balancer-healthcheck-protocol: http
    # With the chart's application.image, the admin port is 17948.
    service.beta.kubernetes.io/aws-load-balancer-healthcheck-port: "3001"
    service.beta.kubernetes.io/aws-load-balancer-healthcheck-path: /readyz
    service.beta.kubernetes.io/aws-load-balancer-healthcheck-interval: "5"
spec:
  type: LoadBalancer
  loadBalancerClass: service.k8s.aws/nlb
  selector:
    app.kubernetes.io/name: starling
  ports:
    - name: https
      port: 443
      targetPort: http
      protocol: TCP
