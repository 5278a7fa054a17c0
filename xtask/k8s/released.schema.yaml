# A JSON Schema for the objects of a kustomization: the fields that must stay as they were released. A change would make
# `kubectl apply` fail on an existing installation, or take its pods out of service.
items:
  allOf:
    - if: {properties: {kind: {const: StatefulSet}}}
      then:
        properties:
          metadata: {properties: {name: {const: starling}}}
          spec:
            required: [serviceName, podManagementPolicy, volumeClaimTemplates]
            properties:
              selector: {const: {matchLabels: &labels {app.kubernetes.io/name: starling}}}
              serviceName: {const: starling-headless}
              podManagementPolicy: {const: Parallel}
              volumeClaimTemplates:
                minItems: 1
                maxItems: 1
                items:
                  properties:
                    metadata: {const: {name: data, labels: *labels}}
                    spec:
                      # The base, overlays/local and overlays/production.
                      enum:
                        - {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Gi}}}
                        - {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
                        - {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 10Gi}}}
    - if: {properties: {kind: {const: Deployment}}}
      then:
        properties:
          metadata: {properties: {name: {const: starling-worker}}}
          spec:
            properties:
              selector:
                const: {matchLabels: {app.kubernetes.io/name: starling-worker, app.kubernetes.io/instance: starling}}
    # Running pods of the first release have no other label.
    - if: {properties: {kind: {const: Service}}}
      then: {properties: {spec: {properties: {selector: {const: *labels}}}}}
