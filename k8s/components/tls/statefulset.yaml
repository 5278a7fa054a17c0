# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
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
        - name: tls
          secret:
            secretName: starling-tls
            defaultMode: 288
