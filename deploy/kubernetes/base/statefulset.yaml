apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: shard-cache
spec:
  replicas: 3
  serviceName: shard-cache-nodes
  # Pods may start and stop in any order. A pod that stops hands over its data to the remaining pods.
  podManagementPolicy: Parallel
  # A rolling update continues 10 s after a pod has copied its data.
  minReadySeconds: 10
  template:
    spec:
      # Enough to hand over server.cache.max_memory under load: 256 s per GiB, plus node.drain_notice and 15 s.
      # A pod exits as soon as it has finished.
      terminationGracePeriodSeconds: 240
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: shard-cache
      containers:
        - name: node
          image: shard-cache
          imagePullPolicy: IfNotPresent
          env:
            - name: SHARD_CACHE_CONFIG
              value: /etc/shard-cache/config.yaml
            - name: SHARD_CACHE_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: SHARD_CACHE_ADVERTISE
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            # The address that Redis Sentinel and cluster clients get (docs/redis-failover.md).
            - name: SHARD_CACHE__SERVER__RESP__ANNOUNCE
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: SHARD_CACHE__SERVER__RESP__SENTINEL_PORT
              value: "26379"
            - name: SHARD_CACHE__SERVER__RESP__CLUSTER_PORT
              value: "7001"
            # Kubernetes 1.35 and later copy the zone label from the machine to its pods. In earlier releases the value
            # is empty, and every node counts as a separate zone.
            - name: SHARD_CACHE__NODE__ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            # The overlays replace this value by terminationGracePeriodSeconds.
            - name: SHARD_CACHE__NODE__STOP_GRACE_PERIOD
              value: ""
          ports:
            - name: grpc
              containerPort: 8080
            - name: http
              containerPort: 8081
            - name: sentinel
              containerPort: 26379
            - name: redis-cluster
              containerPort: 7001
            - name: peer
              containerPort: 7946
            - name: gossip
              containerPort: 7946
              protocol: UDP
          # The first ring needs min_members nodes. Allow ten minutes until their machines are available.
          startupProbe:
            httpGet:
              path: /startupz
              port: http
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              # A pod is ready only after it has copied its data, so that a rolling update waits for that.
              path: /readyz?copied
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/shard-cache
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: shard-cache
