apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  # Three: the smallest number that tells a crash from a cut.
  replicas: 3
  # The governing service: gives each pod its DNS name.
  serviceName: starling-headless
  # Gossip needs no order, so a cold start takes as long as one pod. Updates stay one at a time either way.
  podManagementPolicy: Parallel
  # Keeps a rolling update from outrunning the wave of clients that reconnect.
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # 0 updates all pods; a canary overlay raises it.
      partition: 0
  # History is the only state. A pod that comes back on an old volume treats it as a stale copy.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {}
  template:
    metadata:
      labels: {}
    spec:
      # 5 s preStop + `drain.grace` in starling.toml. Slots move during the 60 s drain window and until 10 s before the end; raise
      # both values if a pod holds more history than it can hand over in that time.
      terminationGracePeriodSeconds: 120
      # A service called `starling` would inject STARLING_PORT and the like into every pod of the namespace.
      enableServiceLinks: false
      # The node asks the API server for nothing.
      automountServiceAccountToken: false
      securityContext:
        # Passes the "restricted" Pod Security Standard. The numeric user is the image's.
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Without it every start walks the whole volume to change owners.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Spread over zones and machines where possible; a wish, not a condition, so that a small cluster can run it.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: starling
      containers:
        - name: starling
          image: starling:0.1.0
          args: ["serve", "--config", "/etc/starling/starling.toml"]
          env:
            # The name's trailing number is the node's ordinal.
            - name: STARLING_CLUSTER__NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Peers dial the pod itself: no proxy and no connection tracking between nodes.
            - name: STARLING_CLUSTER__ADVERTISE
              value: "$(POD_IP):3002"
          ports:
            # Public.
            - name: http
              containerPort: 3000
              protocol: TCP
            # Probes and metrics. Never on the public route.
            - name: admin
              containerPort: 3001
              protocol: TCP
            # Node to node, QUIC with mutual TLS.
            - name: mesh
              containerPort: 3002
              protocol: UDP
          # Up to two minutes for opening and recovering the store; asks for no peers, see service-headless.yaml.
          startupProbe:
            httpGet:
              path: /startupz
              port: admin
            periodSeconds: 1
            failureThreshold: 120
          # Listening, store writable, not draining. Losing peers later does not flip it: a partition must not empty
          # the service.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            failureThreshold: 2
          # Only "the threads still turn": no dependency, no lock.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 3
          lifecycle:
            preStop:
              # Time for endpoints to forget the pod before SIGTERM starts the drain. Native sleep (on by default since
              # Kubernetes 1.30), because the image has no shell.
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: 500m
              memory: 512Mi
            limits:
              # Twice the request. No CPU limit: throttling shows up as tail latency.
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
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
        # A directory, not a subPath: a file mounted by subPath never sees an update.
        - name: cluster-key
          secret:
            secretName: starling-cluster-key
            # Readable by the group that fsGroup sets, by nobody else.
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        # One writer: the node locks its data directory.
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 10Gi
