# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  template:
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - labelSelector:
                matchLabels:
                  app.kubernetes.io/name: starling
                  starling-cluster: starling
              topologyKey: kubernetes.io/hostname
      containers:
        - name: starling
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: '1'
              memory: 1Gi
          volumeMounts:
            - name: auth
              mountPath: /etc/starling-auth
              readOnly: true
      volumes:
        - name: auth
          secret:
            defaultMode: 288
            secretName: starling-auth
