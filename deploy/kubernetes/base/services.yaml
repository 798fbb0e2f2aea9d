# The Service for clients. Any node serves any key.
apiVersion: v1
kind: Service
metadata:
  name: shard-cache
spec:
  ports:
    - name: grpc
      port: 8080
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
    - name: http
      port: 8081
      targetPort: http
      appProtocol: http
    # Redis Sentinel and cluster clients ask here for the addresses of pods, and then connect to the pods.
    - name: sentinel
      port: 26379
      targetPort: sentinel
      appProtocol: tcp
    - name: redis-cluster
      port: 7001
      targetPort: redis-cluster
      appProtocol: tcp
---
# The headless Service that nodes use as their seed. It must include pods that are not ready, so that a new cluster can
# form.
apiVersion: v1
kind: Service
metadata:
  name: shard-cache-nodes
  labels:
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: grpc
      port: 8080
      targetPort: grpc
    - name: http
      port: 8081
      targetPort: http
    - name: sentinel
      port: 26379
      targetPort: sentinel
    - name: redis-cluster
      port: 7001
      targetPort: redis-cluster
    - name: peer
      port: 7946
      targetPort: peer
    - name: gossip
      port: 7946
      targetPort: gossip
      protocol: UDP
