# Gives each pod a data directory on its own volume (docs/persistence.md).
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
            securityContext:
              fsGroup: 65532
              fsGroupChangePolicy: OnRootMismatch
            containers:
              - name: node
                env:
                  - name: SHARD_CACHE_DATA_DIR
                    value: /data/node
                volumeMounts:
                  - name: data
                    mountPath: /data
        volumeClaimTemplates:
          - metadata:
              name: data
            spec:
              accessModes: [ReadWriteOnce]
              resources:
                requests:
                  # At least 3 times server.cache.max_memory.
                  storage: 24Gi
