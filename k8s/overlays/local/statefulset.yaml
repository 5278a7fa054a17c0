apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  # Fast rolling updates, since there are few clients.
  minReadySeconds: 2
  template:
    spec:
      containers:
        - name: starling
          env:
            # Drains in seconds. The grace period is only an upper bound, so it is unchanged.
            - name: STARLING_DRAIN__WINDOW
              value: 5s
            # Half of the smaller volume.
            - name: STARLING_STORE__MAX_BYTES
              value: 512MiB
          resources:
            # An idle node uses about 60 MB.
            requests:
              cpu: 50m
              memory: 96Mi
            limits:
              memory: 384Mi
