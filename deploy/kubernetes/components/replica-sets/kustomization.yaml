# Groups the pods into replica sets by their ordinals: 0 to 2, 3 to 5 and so on (docs/scaling.md).
# Set `replicas` to a multiple of three.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: shard-cache
      spec:
        template:
          spec:
            containers:
              - name: node
                env:
                  - name: SHARD_CACHE__NODE__REPLICA_SET
                    value: ordinal
