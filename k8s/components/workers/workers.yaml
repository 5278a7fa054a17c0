# Rendered by `cargo xtask k8s render` from k8s/chart, whose templates and values explain the settings.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: starling-worker
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  replicas: 2
  minReadySeconds: 5
  strategy:
    rollingUpdate:
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: starling-worker
      app.kubernetes.io/instance: starling
  template:
    metadata:
      labels:
        app.kubernetes.io/name: starling-worker
        app.kubernetes.io/instance: starling
        starling-api: 'yes'
      annotations:
        starling-nodes: starling-headless
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling-worker
              app.kubernetes.io/instance: starling
          matchLabelKeys:
            - pod-template-hash
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling-worker
              app.kubernetes.io/instance: starling
          matchLabelKeys:
            - pod-template-hash
      containers:
        - name: worker
          image: application
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: STARLING_NODES
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['starling-nodes']
            - name: STARLING_URL
              value: http://$(STARLING_NODES):3001
            - name: STARLING_KEY
              valueFrom:
                secretKeyRef:
                  name: starling-cluster-key
                  key: worker.key
            - name: STARLING_READY_PORT
              value: '3003'
          readinessProbe:
            httpGet:
              path: /
              port: 3003
            periodSeconds: 2
            timeoutSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
                - ALL
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: starling-worker
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: starling-worker
      app.kubernetes.io/instance: starling
