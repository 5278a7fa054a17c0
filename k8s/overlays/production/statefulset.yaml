apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  template:
    spec:
      # Two nodes on one machine could lose both copies of a slot, so a node stays Pending rather than share one. A
      # spread constraint is not enough: it only keeps the counts even, and so accepts three nodes on a single machine.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: starling
                  starling-cluster: starling
      containers:
        - name: starling
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
            limits:
              # The node sheds load before it reaches this limit.
              memory: 2Gi
          volumeMounts:
            - name: auth
              mountPath: /etc/starling-auth
              readOnly: true
      volumes:
        # Token and API keys. Mounted as a directory, so that changes arrive without a restart.
        - name: auth
          secret:
            secretName: starling-auth
            defaultMode: 0440
