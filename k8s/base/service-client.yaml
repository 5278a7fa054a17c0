# The service for clients, or for an Ingress or Gateway.
apiVersion: v1
kind: Service
metadata:
  name: starling
spec:
  type: ClusterIP
  # No sticky sessions: nodes forward requests to the session's node.
  sessionAffinity: None
  # With Local, a machine whose pod is restarting would refuse connections.
  internalTrafficPolicy: Cluster
  ports:
    - name: http
      port: 80
      targetPort: http
      protocol: TCP
      # Declares HTTP/1.1, so that a service mesh skips protocol detection.
      appProtocol: http
