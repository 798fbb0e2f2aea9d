# The configuration of every node. All fields: `shard-cache config example`.
server:
  cache:
    # A node can use 5 % plus 64 MiB more than this. The total must be below the container's memory limit.
    max_memory: 7GiB
cluster:
  seeds: shard-cache-nodes:7946
  # A majority of the planned cluster size.
  min_members: 4
node:
  # How long a stopping pod waits for a handoff that makes no progress.
  drain_timeout: 10m
  # Kubernetes needs several seconds to remove a pod from the endpoints of a Service.
  drain_notice: 8s
telemetry:
  log_format: json
