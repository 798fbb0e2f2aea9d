# The overlay `production`, with a data directory for each pod (docs/persistence.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../production
components:
  - ../../components/persistence
