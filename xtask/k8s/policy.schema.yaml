# A JSON Schema for the objects of one installation: what this project demands beyond the schemas of Kubernetes.
# xtask/src/kube/mistakes.rs has a bad example for each rule.
contains: {properties: {kind: {const: StatefulSet}}}

items:
  properties:
    metadata:
      required: [labels]
      properties:
        labels: {required: [app.kubernetes.io/name, app.kubernetes.io/part-of]}
  allOf:
    - if: {properties: {kind: {const: StatefulSet}}}
      then: {properties: {spec: {$ref: "#/$defs/nodes"}}}
    - if: {properties: {kind: {enum: [StatefulSet, Deployment]}}}
      then: {properties: {spec: {properties: {template: {$ref: "#/$defs/pod"}}}}}
    - if: {properties: {kind: {const: Pod}}}
      then: {$ref: "#/$defs/pod"}
    - if: {properties: {kind: {const: ConfigMap}}}
      then: {properties: {data: {properties: {starling.toml: {$ref: "#/$defs/dualStack"}}}}}
    # No manifest holds keys. The chart's hook generates them during the installation.
    - if: {properties: {kind: {const: Secret}}}
      then: {properties: {metadata: {required: [annotations], properties: {annotations: {required: [helm.sh/hook]}}}}}
    - if: {properties: {kind: {const: Service}}}
      then: {properties: {spec: {$ref: "#/$defs/service"}}}
    - if: {properties: {kind: {const: PodDisruptionBudget}}}
      then: {properties: {spec: {$ref: "#/$defs/budget"}}}
    - if: {properties: {kind: {const: NetworkPolicy}}}
      then: {properties: {spec: {$ref: "#/$defs/networkPolicy"}}}
    - if: {properties: {kind: {const: HorizontalPodAutoscaler}}}
      then: {properties: {spec: {$ref: "#/$defs/autoscaler"}}}
    - if: {properties: {kind: {const: PodMonitor}}}
      then: {properties: {spec: {$ref: "#/$defs/monitor"}}}

# An installation that requires tokens is meant for production, where nodes must not share a machine.
if:
  contains:
    required: [data]
    properties: {data: {required: [starling.toml], properties: {starling.toml: {pattern: jwt}}}}
then:
  items:
    if: {properties: {kind: {const: StatefulSet}}}
    then: {properties: {spec: {properties: {template: {properties: {spec: {$ref: "#/$defs/separateMachines"}}}}}}}

$defs:
  # Every pod runs without privileges.
  pod:
    properties:
      spec:
        required: [securityContext, automountServiceAccountToken, enableServiceLinks]
        properties:
          securityContext:
            required: [runAsNonRoot, seccompProfile]
            properties: {runAsNonRoot: {const: true}, seccompProfile: {const: {type: RuntimeDefault}}}
          automountServiceAccountToken: {const: false}
          # Service links would add variables that begin with STARLING_.
          enableServiceLinks: {const: false}
          initContainers: {items: {$ref: "#/$defs/container"}}
          containers: {items: {$ref: "#/$defs/container"}}

  container:
    required: [securityContext, terminationMessagePolicy]
    properties:
      securityContext:
        required: [allowPrivilegeEscalation, capabilities]
        properties: {allowPrivilegeEscalation: {const: false}, capabilities: {const: {drop: [ALL]}}}
      terminationMessagePolicy: {const: FallbackToLogsOnError}
    # A worker is the user's application, which may need to write files.
    if: {properties: {name: {const: worker}}}
    else:
      properties:
        securityContext: {required: [readOnlyRootFilesystem], properties: {readOnlyRootFilesystem: {const: true}}}

  nodes:
    required: [podManagementPolicy, updateStrategy, persistentVolumeClaimRetentionPolicy]
    properties:
      # The schemas of Kubernetes accept any string in these fields.
      podManagementPolicy: {const: Parallel}
      updateStrategy: {properties: {type: {const: RollingUpdate}}}
      persistentVolumeClaimRetentionPolicy: {additionalProperties: {enum: [Retain, Delete]}}
      template: {properties: {spec: {properties: {containers: {items: {$ref: "#/$defs/node"}}}}}}

  # The paths of the probes and the autoscaler's metric are released names, so `compat` checks that nodes serve them.
  node:
    required: [args, volumeMounts, ports, startupProbe, readinessProbe, livenessProbe, resources]
    properties:
      args: {const: [serve, --config, /etc/starling/starling.toml]}
      volumeMounts: {contains: {const: {name: config, mountPath: /etc/starling, readOnly: true}}}
      ports:
        const:
          - {name: http, containerPort: 3000, protocol: TCP}
          - {name: admin, containerPort: 3001, protocol: TCP}
          - {name: mesh, containerPort: 3002, protocol: UDP}
      startupProbe: {properties: {httpGet: {const: {path: /startupz, port: admin}}}}
      readinessProbe: {properties: {httpGet: {const: {path: /readyz, port: admin}}}}
      livenessProbe: {properties: {httpGet: {const: {path: /livez, port: admin}}}}
      resources:
        required: [requests, limits]
        properties:
          requests: {required: [cpu, memory]}
          # CPU throttling shows up as tail latency.
          limits: {required: [memory], not: {required: [cpu]}}

  separateMachines:
    required: [affinity]
    properties:
      affinity:
        required: [podAntiAffinity]
        properties:
          podAntiAffinity:
            required: [requiredDuringSchedulingIgnoredDuringExecution]
            properties:
              requiredDuringSchedulingIgnoredDuringExecution:
                contains: {properties: {topologyKey: {const: kubernetes.io/hostname}}}

  # Nodes listen on IPv4 and IPv6.
  dualStack:
    allOf:
      - pattern: '\nlisten = "\[::\]:3000"'
      - pattern: '\nadmin_listen = "\[::\]:3001"'
      - pattern: '\nmesh_listen = "\[::\]:3002"'

  # A port of a Service or a network policy. If it refers to a container's port by name, that port must exist.
  port:
    if: {required: [protocol], properties: {protocol: {const: UDP}}}
    then: {patternProperties: {"^(port|targetPort)$": {pattern: "^mesh$"}}}
    else: {patternProperties: {"^(port|targetPort)$": {pattern: "^(http|admin)$"}}}

  service:
    properties:
      # Any node can serve any request, so affinity only unbalances the load.
      sessionAffinity: {const: None}
      ports: {items: {$ref: "#/$defs/port"}}
    # A cold start would never finish if the headless Service hid pods that are not ready.
    if: {required: [clusterIP], properties: {clusterIP: {const: None}}}
    then: {required: [publishNotReadyAddresses], properties: {publishNotReadyAddresses: {const: true}}}

  # Two unavailable pods could hold both copies of a room. Allowing none, or keeping unhealthy pods, blocks drains.
  budget:
    required: [maxUnavailable, unhealthyPodEvictionPolicy]
    not: {required: [minAvailable]}
    properties: {maxUnavailable: {const: 1}, unhealthyPodEvictionPolicy: {const: AlwaysAllow}}

  networkPolicy:
    required: [ingress]
    patternProperties:
      "^(ingress|egress)$": {items: {properties: {ports: {items: {$ref: "#/$defs/port"}}}}}
    properties:
      # Each port of the nodes is open to some source.
      ingress:
        allOf:
          - contains: {required: [ports], properties: {ports: {contains: {const: {port: http, protocol: TCP}}}}}
          - contains: {required: [ports], properties: {ports: {contains: {const: {port: admin, protocol: TCP}}}}}
          - contains: {required: [ports], properties: {ports: {contains: {const: {port: mesh, protocol: UDP}}}}}

  autoscaler:
    properties:
      metrics:
        items: {required: [pods], properties: {pods: {properties: {metric: {const: {name: starling_connections}}}}}}
      # The API server refuses a longer window.
      behavior: {additionalProperties: {properties: {stabilizationWindowSeconds: {maximum: 3600}}}}

  monitor:
    properties:
      podMetricsEndpoints:
        items: {required: [port, path], properties: {port: {const: admin}, path: {const: /metrics}}}
