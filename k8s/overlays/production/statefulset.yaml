apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  template:
    spec:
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
