apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: starling
spec:
  # Failover needs two of three votes.
  replicas: 3
  # The governing service: gives each pod its DNS name.
  serviceName: starling-headless
  # A cold start needs a majority of the nodes, so they must start together. Updates replace one pod at a time.
  podManagementPolicy: Parallel
  # Lets clients reconnect before a rolling update stops the next pod. Some Kubernetes versions ignore it with Parallel;
  # the pause is then the 5 s of preStop.
  minReadySeconds: 10
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # A rolling update replaces only the pods with this ordinal or a higher one. Raise it for a canary.
      partition: 0
  # History is the only state. A pod that returns with an old volume treats it as a stale replica.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {}
  template:
    metadata:
      # kustomize renames both values together with the objects that they name: see name-references.yaml.
      labels:
        # The StatefulSet. Distinguishes the pods of several installations in one namespace.
        starling-cluster: starling
      annotations:
        starling-headless-service: starling-headless
    spec:
      # 5 s preStop + `drain.grace` in starling.toml. Slots move during the 60 s drain window and until 10 s before the
      # end; raise both values if a pod holds more history than it can hand over in that time.
      terminationGracePeriodSeconds: 120
      # A service called `starling` would inject STARLING_PORT and the like into every pod of the namespace.
      enableServiceLinks: false
      # The node does not use the Kubernetes API.
      automountServiceAccountToken: false
      securityContext:
        # Passes the "restricted" Pod Security Standard. The numeric user is the image's.
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Avoids a recursive chown of the volume at every start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Spread over zones and machines where possible. This is a preference, so that small clusters can schedule the
      # pods.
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
          image: starling:0.2.0
          args: ["serve", "--config", "/etc/starling/starling.toml"]
          # `kubectl describe pod` then shows why a node exited, for example an invalid configuration.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            # The name's trailing number is the node's ordinal.
            - name: STARLING_CLUSTER__NODE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes 1.35 and later copy this label from the machine to the pod. Without it the node has no zone.
            - name: STARLING_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # Peers connect directly to the pod's IPv4 or IPv6 address, without a proxy.
            - name: STARLING_CLUSTER__ADVERTISE
              value: "$(POD_IP)"
            - name: HEADLESS_SERVICE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['starling-headless-service']
            # Nodes resolve the name repeatedly to find new pods.
            - name: STARLING_CLUSTER__SEEDS
              value: "$(HEADLESS_SERVICE):3002"
            # The smallest size of the cluster. Lower it in an overlay that has fewer replicas.
            - name: STARLING_CLUSTER__EXPECTED_NODES
              value: "3"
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
          # Allows two minutes for store recovery. It does not depend on peers.
          startupProbe:
            httpGet:
              path: /startupz
              port: admin
            periodSeconds: 1
            failureThreshold: 120
          # Ready means joined, listening, store writable and not draining. Losing peers later does not fail it, because
          # a partition must not empty the service.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # Checks only that the threads are running.
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            # The default of 1 s would restart a node on a machine that is merely busy.
            timeoutSeconds: 5
            failureThreshold: 3
          lifecycle:
            preStop:
              # Lets endpoints remove the pod before SIGTERM starts the drain. Uses the native sleep action (Kubernetes
              # 1.30), because the image has no shell.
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
        # Mounted as a directory, because subPath mounts receive no updates.
        - name: cluster-key
          secret:
            secretName: starling-cluster-key
            # Readable only by the fsGroup.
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
