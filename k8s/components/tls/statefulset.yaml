apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  template:
    spec:
      containers:
        - name: starling
          env:
            - name: STARLING_SERVER__TLS__CERT
              value: /etc/starling-tls/tls.crt
            - name: STARLING_SERVER__TLS__KEY
              value: /etc/starling-tls/tls.key
          volumeMounts:
            - name: tls
              mountPath: /etc/starling-tls
              readOnly: true
      volumes:
        # Mounted as a directory, because subPath mounts receive no updates.
        - name: tls
          secret:
            secretName: starling-tls
            defaultMode: 0440
