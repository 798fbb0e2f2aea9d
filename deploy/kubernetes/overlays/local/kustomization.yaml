# For kind and minikube, where all nodes run on one machine. Uses the image of `make docker` and little memory.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
images:
  - name: shard-cache
    newTag: "1.0.0"
configMapGenerator:
  - name: shard-cache
    behavior: replace
    files:
      - config.yaml
patches:
  - target:
      kind: StatefulSet
      name: shard-cache
    patch: |
      - op: replace
        path: /spec/template/spec/containers/0/resources
        value:
          requests:
            cpu: 100m
            memory: 256Mi
          limits:
            memory: 256Mi
# Passes the grace period to the node, which logs a warning if it is shorter than the drain timeout.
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
