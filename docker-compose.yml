# A cluster of three nodes on this machine. Build the image first, so that no image is pulled:
#   make docker && docker-compose up -d
# Works with docker-compose and `docker compose`. The ports are published on 127.0.0.1. To change them, set the
# variables SHARD_CACHE_NODE1_GRPC_PORT, _HTTP_PORT, _SENTINEL_PORT, _CLUSTER_PORT and so on.
#
# To keep the data across restarts, add deploy/persistent.compose.yaml.
#
# The nodes announce their published ports to Redis Sentinel and cluster clients (docs/redis-failover.md). If these
# clients run in the Compose network, remove SHARD_CACHE__SERVER__RESP__ANNOUNCE.
#
# The profile observability adds tracing, metrics and dashboards. It pulls images, which the tests do not cover:
#   docker-compose --profile observability up -d
# Jaeger is at http://localhost:16686, Prometheus at :9090, Grafana at :3000, and the collector's OTLP port at :4317.
x-node: &node
  image: ${SHARD_CACHE_IMAGE:-shard-cache:latest}
  build:
    context: .
    dockerfile: deploy/Dockerfile
  restart: "no"
  # A container is healthy if its node is in a ring and serves requests. The image's default only checks that the node
  # responds.
  healthcheck:
    test: ["CMD", "/shard-cache", "healthcheck", "--probe", "ready"]
    interval: 2s
    timeout: 3s
    start_period: 30s
    retries: 3
  # Enough to hand over max_memory under load: 256 s per GiB, plus 15 s.
  stop_grace_period: 150s
  read_only: true
  tmpfs: /tmp
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  SHARD_CACHE_SEED: shardcache-node1:7946
  # The first ring needs two of the three nodes, so that no node forms a ring of its own.
  SHARD_CACHE_MIN_MEMBERS: "2"
  SHARD_CACHE_LOG_FORMAT: json
  # The nodes share one machine. By default, each would use half of its memory.
  SHARD_CACHE__SERVER__CACHE__MAX_MEMORY: 512MiB
  # Disables load shedding by CPU utilisation, because the nodes share the machine with other programs. Default: 0.9.
  SHARD_CACHE__SERVER__LIMITS__CPU_THRESHOLD: "1"
  # Allows profiling for all clients. The ports are published only on 127.0.0.1, but requests do not come from the
  # container's loopback address.
  SHARD_CACHE__DEBUG__PPROF: all
  SHARD_CACHE_LOG_LEVEL: ${SHARD_CACHE_LOG_LEVEL:-info}
  # To trace every request, set these variables to http://otel-collector:4317 and parentbased_always_on.
  OTEL_EXPORTER_OTLP_ENDPOINT: ${OTEL_EXPORTER_OTLP_ENDPOINT:-}
  OTEL_TRACES_SAMPLER: ${OTEL_TRACES_SAMPLER:-}

services:
  shardcache-node1:
    <<: *node
    environment:
      <<: *environment
      SHARD_CACHE_NODE_NAME: shardcache-node1
      SHARD_CACHE_ADVERTISE: shardcache-node1
      SHARD_CACHE__SERVER__RESP__ANNOUNCE: 127.0.0.1:${SHARD_CACHE_NODE1_GRPC_PORT:-8080}
      # A node announces the numbers of these ports, so the published ports must have the same numbers.
      SHARD_CACHE__SERVER__RESP__CLUSTER_PORT: ${SHARD_CACHE_NODE1_CLUSTER_PORT:-7001}
      SHARD_CACHE__SERVER__RESP__SENTINEL_PORT: ${SHARD_CACHE_NODE1_SENTINEL_PORT:-26379}
    ports:
      - "127.0.0.1:${SHARD_CACHE_NODE1_GRPC_PORT:-8080}:8080"
      - "127.0.0.1:${SHARD_CACHE_NODE1_HTTP_PORT:-8081}:8081"
      - "127.0.0.1:${SHARD_CACHE_NODE1_SENTINEL_PORT:-26379}:${SHARD_CACHE_NODE1_SENTINEL_PORT:-26379}"
      - "127.0.0.1:${SHARD_CACHE_NODE1_CLUSTER_PORT:-7001}:${SHARD_CACHE_NODE1_CLUSTER_PORT:-7001}"

  shardcache-node2:
    <<: *node
    environment:
      <<: *environment
      SHARD_CACHE_NODE_NAME: shardcache-node2
      SHARD_CACHE_ADVERTISE: shardcache-node2
      SHARD_CACHE__SERVER__RESP__ANNOUNCE: 127.0.0.1:${SHARD_CACHE_NODE2_GRPC_PORT:-8082}
      SHARD_CACHE__SERVER__RESP__CLUSTER_PORT: ${SHARD_CACHE_NODE2_CLUSTER_PORT:-7002}
      SHARD_CACHE__SERVER__RESP__SENTINEL_PORT: ${SHARD_CACHE_NODE2_SENTINEL_PORT:-26380}
    ports:
      - "127.0.0.1:${SHARD_CACHE_NODE2_GRPC_PORT:-8082}:8080"
      - "127.0.0.1:${SHARD_CACHE_NODE2_HTTP_PORT:-8083}:8081"
      - "127.0.0.1:${SHARD_CACHE_NODE2_SENTINEL_PORT:-26380}:${SHARD_CACHE_NODE2_SENTINEL_PORT:-26380}"
      - "127.0.0.1:${SHARD_CACHE_NODE2_CLUSTER_PORT:-7002}:${SHARD_CACHE_NODE2_CLUSTER_PORT:-7002}"

  shardcache-node3:
    <<: *node
    environment:
      <<: *environment
      SHARD_CACHE_NODE_NAME: shardcache-node3
      SHARD_CACHE_ADVERTISE: shardcache-node3
      SHARD_CACHE__SERVER__RESP__ANNOUNCE: 127.0.0.1:${SHARD_CACHE_NODE3_GRPC_PORT:-8084}
      SHARD_CACHE__SERVER__RESP__CLUSTER_PORT: ${SHARD_CACHE_NODE3_CLUSTER_PORT:-7003}
      SHARD_CACHE__SERVER__RESP__SENTINEL_PORT: ${SHARD_CACHE_NODE3_SENTINEL_PORT:-26381}
    ports:
      - "127.0.0.1:${SHARD_CACHE_NODE3_GRPC_PORT:-8084}:8080"
      - "127.0.0.1:${SHARD_CACHE_NODE3_HTTP_PORT:-8085}:8081"
      - "127.0.0.1:${SHARD_CACHE_NODE3_SENTINEL_PORT:-26381}:${SHARD_CACHE_NODE3_SENTINEL_PORT:-26381}"
      - "127.0.0.1:${SHARD_CACHE_NODE3_CLUSTER_PORT:-7003}:${SHARD_CACHE_NODE3_CLUSTER_PORT:-7003}"

  # Two additional nodes. To start them, run `docker-compose --profile scale up -d` or `chaos/scale.sh 5`.
  shardcache-node4:
    <<: *node
    profiles: [scale]
    environment:
      <<: *environment
      SHARD_CACHE_NODE_NAME: shardcache-node4
      SHARD_CACHE_ADVERTISE: shardcache-node4
      SHARD_CACHE__SERVER__RESP__ANNOUNCE: 127.0.0.1:${SHARD_CACHE_NODE4_GRPC_PORT:-8086}
      SHARD_CACHE__SERVER__RESP__CLUSTER_PORT: ${SHARD_CACHE_NODE4_CLUSTER_PORT:-7004}
      SHARD_CACHE__SERVER__RESP__SENTINEL_PORT: ${SHARD_CACHE_NODE4_SENTINEL_PORT:-26382}
    ports:
      - "127.0.0.1:${SHARD_CACHE_NODE4_GRPC_PORT:-8086}:8080"
      - "127.0.0.1:${SHARD_CACHE_NODE4_HTTP_PORT:-8087}:8081"
      - "127.0.0.1:${SHARD_CACHE_NODE4_SENTINEL_PORT:-26382}:${SHARD_CACHE_NODE4_SENTINEL_PORT:-26382}"
      - "127.0.0.1:${SHARD_CACHE_NODE4_CLUSTER_PORT:-7004}:${SHARD_CACHE_NODE4_CLUSTER_PORT:-7004}"

  shardcache-node5:
    <<: *node
    profiles: [scale]
    environment:
      <<: *environment
      SHARD_CACHE_NODE_NAME: shardcache-node5
      SHARD_CACHE_ADVERTISE: shardcache-node5
      SHARD_CACHE__SERVER__RESP__ANNOUNCE: 127.0.0.1:${SHARD_CACHE_NODE5_GRPC_PORT:-8088}
      SHARD_CACHE__SERVER__RESP__CLUSTER_PORT: ${SHARD_CACHE_NODE5_CLUSTER_PORT:-7005}
      SHARD_CACHE__SERVER__RESP__SENTINEL_PORT: ${SHARD_CACHE_NODE5_SENTINEL_PORT:-26383}
    ports:
      - "127.0.0.1:${SHARD_CACHE_NODE5_GRPC_PORT:-8088}:8080"
      - "127.0.0.1:${SHARD_CACHE_NODE5_HTTP_PORT:-8089}:8081"
      - "127.0.0.1:${SHARD_CACHE_NODE5_SENTINEL_PORT:-26383}:${SHARD_CACHE_NODE5_SENTINEL_PORT:-26383}"
      - "127.0.0.1:${SHARD_CACHE_NODE5_CLUSTER_PORT:-7005}:${SHARD_CACHE_NODE5_CLUSTER_PORT:-7005}"

  otel-collector:
    profiles: [observability]
    image: otel/opentelemetry-collector-contrib:0.130.0
    command: ["--config=/etc/otel/collector.yaml"]
    volumes: ["./deploy/otel/collector.yaml:/etc/otel/collector.yaml:ro"]
    ports: ["127.0.0.1:4317:4317"]

  jaeger:
    profiles: [observability]
    image: jaegertracing/all-in-one:1.70.0
    ports: ["127.0.0.1:16686:16686"]

  prometheus:
    profiles: [observability]
    image: prom/prometheus:v3.4.1
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --enable-feature=exemplar-storage
    volumes:
      - "./deploy/prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro"
      - "./deploy/prometheus/rules.yml:/etc/prometheus/rules.yml:ro"
    ports: ["127.0.0.1:9090:9090"]

  grafana:
    profiles: [observability]
    image: grafana/grafana:12.0.2
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
    volumes:
      - "./deploy/grafana/datasources.yaml:/etc/grafana/provisioning/datasources/datasources.yaml:ro"
      - "./deploy/grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/dashboards.yaml:ro"
      - "./deploy/grafana/dashboards:/var/lib/grafana/dashboards:ro"
    ports: ["127.0.0.1:3000:3000"]
