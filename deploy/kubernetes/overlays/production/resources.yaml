apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shard-cache
spec:
  template:
    spec:
      # Enough to hand over server.cache.max_memory under load: 256 s per GiB, plus node.drain_notice and 15 s.
      # A pod exits as soon as it has finished.
      terminationGracePeriodSeconds: 1860
      # Each node needs its own machine, so that the failure of a machine affects only one node.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: shard-cache
      containers:
        - name: node
          resources:
            requests:
              cpu: "2"
              memory: 8Gi
            limits:
              memory: 8Gi
