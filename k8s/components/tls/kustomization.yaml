# TLS on the client port, for TCP load balancers or an untrusted path from the ingress. Needs a Secret `starling-tls` of
# type kubernetes.io/tls. Pods reload a renewed certificate within about a minute, without a restart.
# The Service port becomes `https` (443): change it in an ingress from k8s/samples, which must then connect with TLS.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

patches:
  - path: statefulset.yaml
  - path: service-port.yaml
    target: {kind: Service, name: starling}
