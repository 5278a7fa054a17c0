# The misconfiguration trial: the drain does not fit into the grace period.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../../overlays/local

patches:
  - target: {kind: StatefulSet, name: starling}
    patch: |-
      - op: replace
        path: /spec/template/spec/terminationGracePeriodSeconds
        value: 30
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: STARLING_DRAIN__GRACE, value: 25s}
