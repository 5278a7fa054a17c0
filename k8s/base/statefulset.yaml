# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  replicas: 3
  serviceName: starling-headless
  podManagementPolicy: Parallel
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: starling
  template:
    metadata:
      labels:
        app.kubernetes.io/name: starling
        starling-cluster: starling
      annotations:
        starling-headless-service: starling-headless
    spec:
      terminationGracePeriodSeconds: 120
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling
              starling-cluster: starling
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling
              starling-cluster: starling
      containers:
        - name: starling
          image: starling:0.8.0
          args:
            - serve
            - --config
            - /etc/starling/starling.toml
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: STARLING_CLUSTER__NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: STARLING_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: STARLING_CLUSTER__ADVERTISE
              value: $(POD_IP)
            - name: HEADLESS_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['starling-headless-service']
            - name: STARLING_CLUSTER__SEEDS
              value: $(HEADLESS_SERVICE):3002
            - name: STARLING_CLUSTER__EXPECTED_NODES
              value: '3'
          ports:
            - name: http
              containerPort: 3000
              protocol: TCP
            - name: admin
              containerPort: 3001
              protocol: TCP
            - name: mesh
              containerPort: 3002
              protocol: UDP
          startupProbe:
            httpGet:
              path: /startupz
              port: admin
            periodSeconds: 1
            failureThreshold: 120
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
          volumeMounts:
            - name: data
              mountPath: /var/lib/starling
            - name: config
              mountPath: /etc/starling
              readOnly: true
            - name: cluster-key
              mountPath: /etc/starling-key
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: starling-config
        - name: cluster-key
          secret:
            secretName: starling-cluster-key
            defaultMode: 288
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: starling
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 10Gi
