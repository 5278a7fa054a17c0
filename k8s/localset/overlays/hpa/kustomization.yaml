# The autoscaler trial: the hpa component with a low connection target and short windows.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../crowd

components:
  - ../../../components/hpa

patches:
  - target: {kind: HorizontalPodAutoscaler, name: starling}
    patch: |-
      - op: replace
        path: /spec/metrics/0/pods/target/averageValue
        value: "25"
      - op: replace
        path: /spec/behavior/scaleUp/stabilizationWindowSeconds
        value: 5
      - op: replace
        path: /spec/behavior/scaleUp/policies/0/periodSeconds
        value: 10
      - op: replace
        path: /spec/behavior/scaleDown/stabilizationWindowSeconds
        # Longer than the autoscaler's sync period, so that one outlier has no effect.
        value: 20
      - op: replace
        path: /spec/behavior/scaleDown/policies/0/periodSeconds
        value: 15
