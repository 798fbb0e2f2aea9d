# Gives each node of docker-compose.yml a data directory on its own volume (docs/persistence.md):
#   docker-compose -f docker-compose.yml -f deploy/persistent.compose.yaml up -d
# `down` keeps the volumes, and `down --volumes` deletes them.
x-node: &node
  environment:
    SHARD_CACHE_DATA_DIR: /data

services:
  shardcache-node1:
    <<: *node
    volumes: ["node1:/data"]
  shardcache-node2:
    <<: *node
    volumes: ["node2:/data"]
  shardcache-node3:
    <<: *node
    volumes: ["node3:/data"]
  shardcache-node4:
    <<: *node
    volumes: ["node4:/data"]
  shardcache-node5:
    <<: *node
    volumes: ["node5:/data"]

volumes:
  node1:
  node2:
  node3:
  node4:
  node5:
