# The Redis outage trial: a two-way bridge to a Redis on the host.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../crowd

patches:
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        # The host's address, as seen from the pods.
        value: {name: STARLING_BRIDGE__REDIS__URL, value: "redis://10.77.0.1:6379"}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: STARLING_BRIDGE__REDIS__MODE, value: both}
