# Only nodes may connect to the peer port. Without a cluster secret, any client that can reach it can join the cluster.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shard-cache
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: shard-cache
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: grpc
        - port: http
        - port: sentinel
        - port: redis-cluster
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: shard-cache
      ports:
        - port: peer
        - port: gossip
          protocol: UDP
