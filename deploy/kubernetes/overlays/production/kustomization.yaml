# Six nodes, each on its own machine, spread evenly over the available zones. Set the name and tag of your image below,
# and the memory in config.yaml and resources.yaml. Create the Secrets of both components first (docs/deploy.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/secret
  - ../../components/clients
  # For the Prometheus operator:
  # - ../../components/monitoring
images:
  - name: shard-cache
    newName: registry.example.com/shard-cache
    newTag: "1.0.0"
replicas:
  - name: shard-cache
    count: 6
configMapGenerator:
  - name: shard-cache
    behavior: replace
    files:
      - config.yaml
patches:
  - path: resources.yaml
# Passes the grace period to the node, which logs a warning if a graceful shutdown can take longer.
replacements:
  - source:
      kind: StatefulSet
      name: shard-cache
      fieldPath: spec.template.spec.terminationGracePeriodSeconds
    targets:
      - select:
          kind: StatefulSet
          name: shard-cache
        fieldPaths:
          - spec.template.spec.containers.[name=node].env.[name=SHARD_CACHE__NODE__STOP_GRACE_PERIOD].value
