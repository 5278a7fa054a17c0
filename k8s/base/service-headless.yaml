# Peer discovery. Clients do not use this service.
apiVersion: v1
kind: Service
metadata:
  name: starling-headless
spec:
  clusterIP: None
  # A node becomes ready only after discovery, so a cold start needs the addresses of unready pods.
  publishNotReadyAddresses: true
  ports:
    - name: mesh
      port: 3002
      targetPort: mesh
      protocol: UDP
