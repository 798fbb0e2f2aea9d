# Configuration of a shard-cache node: every field with its default. Fields that
# are commented out have no fixed default, and show an example value.
#
# `shard-cache config example` prints this file, and `shard-cache config check
# FILE` checks your own.
#
# Precedence: defaults < file < environment variables < flags. The variable for
# server.grpc.port is SHARD_CACHE__SERVER__GRPC__PORT. Durations have the form
# 100ms, 3600s or 24h, and sizes the form 64KiB or 512MiB.
---
# Ports, addresses, cache and request limits of this node.
server:
  # Client port: gRPC and the Redis protocol.
  grpc:
    # TCP port, 0 to 65535. 0 selects a free port.
    port: 8080
  # HTTP port: /v1/keys, health checks and metrics.
  http:
    # TCP port, 0 to 65535. 0 selects a free port.
    port: 8081
    # The web console at / of this port: on, read-only (it changes nothing) or
    # off.
    console: "on"
  # The Redis protocol.
  resp:
    # Additional TCP port for the Redis protocol only, 0 to 65535, such as 6379.
    # 0 selects a free port, and null disables the port.
    port: null
    # Keyspace notifications to publish, in the letters of Redis's
    # notify-keyspace-events, such as Ex. Set the same value on all nodes.
    # CONFIG SET overrides it for the cluster.
    keyspace_events: ""
    # TCP port on which the node answers as a Redis Sentinel, 0 to 65535, such
    # as 26379. It needs no password and serves no keys. 0 selects a free port,
    # and null disables the port.
    sentinel_port: null
    # Name of the master that the Sentinel port reports, 1 to 64 bytes without
    # whitespace, commas or equals signs. Configure all nodes and Sentinel
    # clients with the same name.
    sentinel_name: mymaster
    # Additional TCP port for Redis cluster clients that need CLUSTER NODES, 0
    # to 65535. 0 selects a free port, and null disables the port.
    cluster_port: null
    # Address that Sentinel and cluster clients get for this node: host or
    # host:port. Set it if clients connect through a port mapping. On
    # cluster_port, only the host applies. Not set: an address of this node, as
    # for server.advertise, and the client port.
    # announce: cache-1.example.com:6379
    # Largest number of keys that this node watches for CLIENT TRACKING and
    # blocking commands, 1 to 100000000. Each takes about 500 bytes in addition
    # to max_memory. At the limit the node invalidates the key that its clients
    # have read least recently.
    watched_keys_max: 100000
    # SLOWLOG lists the Redis commands that take at least this long. 0s: all
    # commands.
    slowlog_threshold: 10ms
    # CPU time after which a Lua script is stopped, 1ms to 5s. The node
    # estimates this time from the work of the script, and allows more for each
    # key that it uses.
    script_timeout: 100ms
    # Largest string or collection that Redis commands can create, at most
    # 512MiB. One argument can have at most 64MiB. Not set: a quarter of
    # server.cache.max_memory, at most 512MiB, or server.cache.max_value_size if
    # that is larger or was set below 1MiB.
    # max_value_size: 128MiB
    # `atomic`: commands on several keys are atomic, and a pipeline's writes
    # become visible in their order. `strict`: all commands of a pipeline take
    # effect in their order, including reads. `per_key`, which is faster: MGET,
    # MSET, DEL, EXEC of independent commands and pipelines treat each key
    # separately.
    isolation: atomic
    # Overrides client.quorum.reads for Redis clients.
    # reads: quorum
  # Gossip between nodes, which detects failed members.
  gossip:
    # UDP port for gossip and TCP port for peer links, 0 to 65535. 0 selects a
    # free port.
    port: 7946
    # How fast nodes detect failed members: lan (nodes in one data centre), wan
    # (nodes far apart) or local (nodes on one machine).
    profile: lan
    # How long the node remembers a member after it was marked as down, up to 30
    # days.
    down_memory: 24h
  # IP addresses to listen on: one or a list. "::" means all addresses, IPv4
  # included.
  bind: [127.0.0.1]
  # Address that other nodes and clients connect to: host, or host:port if NAT
  # changes the gossip port. Not set: the bound address. If the node listens on
  # all addresses, it advertises the one from which it reaches its seeds.
  # advertise: 10.0.0.5
  # Threads that serve connections, 0 to 1024. 0: one per core. If there is more
  # than one, gossip and background work have an additional thread.
  threads: 0
  # Size and expiry of entries.
  cache:
    # Largest number of entries on this node, at least 1. At the limit the node
    # evicts entries (see eviction and policy). Not set: only max_memory limits
    # the entries.
    # capacity: 1000000
    # TTL of entries that gRPC and HTTP clients write without one. 0s: no
    # expiry.
    default_ttl: 1h
    # Memory for the entries of this node. At the limit the node evicts entries
    # (see eviction and policy). Not set: half of the machine's memory, or of
    # the lowest cgroup limit if that is lower.
    # max_memory: 512MiB
    # Which entries the node may evict at max_memory or capacity: all, expiring
    # (only entries with an expiry) or none. If it may evict none of its
    # entries, the node rejects writes that need more room. The Redis names
    # allkeys-lru, volatile-lru and noeviction work, too.
    eviction: all
    # The order of eviction: s3-fifo evicts rarely used and large entries first,
    # lru approximately the least recently used ones.
    policy: s3-fifo
    # Largest number of ghosts. A ghost is the version of an expired or evicted
    # entry, by which the node recognises outdated copies on other nodes. Each
    # takes about 40 bytes in addition to max_memory. At the limit the node
    # drops the oldest ghosts. Not set: as many as fit into a sixteenth of
    # max_memory, at most twice the capacity, at least 65536.
    # ghosts_max: 100000
    # Largest value that gRPC and HTTP clients can write or read, at most 64MiB.
    # For Redis clients, see server.resp.max_value_size.
    max_value_size: 1MiB
    # Largest key. The node rejects longer ones.
    max_key_size: 1KiB
  # Limits on client requests.
  limits:
    # Largest number of client requests that the node executes at the same time,
    # 1 to 1000000. It rejects further ones with RESOURCE_EXHAUSTED.
    max_concurrent_requests: 1000
    # Load shedding: if the node's threads are busy for more than this share of
    # the time, it rejects some of the requests with RESOURCE_EXHAUSTED, writes
    # first. Above 0, up to 1; 1 disables it.
    cpu_threshold: 0.9
    # Period over which the busy share of the threads is averaged for
    # cpu_threshold. Less than 500ms counts as 500ms.
    cpu_window: 10s
    # Timeout of requests that clients send without a deadline.
    request_timeout: 500ms
    # Longest timeout of a client request. If a client sends a longer one, the
    # node uses this value instead.
    max_request_timeout: 30s
    # Largest number of items in one GetMany, SetMany, DeleteMany or ExistsMany,
    # and of keys in a page of Scan, 1 to 100000. Requests for more fail with
    # INVALID_ARGUMENT.
    max_batch_items: 1000
    # Largest size of a batch request, and of the response to a GetMany. Larger
    # requests fail with INVALID_ARGUMENT, and so do the keys whose values do
    # not fit into the response. Many gRPC clients reject responses above 4MiB.
    max_batch_bytes: 2MiB
    # Largest number of connections to this node from one IP address, 1 to
    # 1000000. At the limit the node closes those that have been idle longest.
    # Not set: only the number of all connections is limited.
    # max_connections_per_address: 1000
  # Links to other nodes.
  peer:
    # Timeout of an attempt to connect to another node. If the attempt fails,
    # this node sends requests to other owners until a later attempt succeeds.
    connect_timeout: 500ms
    # If another node does not answer an operation for this long, the link to it
    # counts as stalled. This node then prefers other owners until the other
    # node answers.
    stall_timeout: 250ms
    # Largest size of the operations that wait to be sent to one other node. If
    # the queue is full, this node does not send further operations to the other
    # node. For each write among them, it keeps a hint. The queue must have room
    # for the largest entry and 64KiB.
    queue_bytes_max: 32MiB
    # Longest pause between two attempts to connect to another node. Before new
    # nodes form the first ring of a cluster, they also wait this long, so that
    # members of an existing ring can reconnect.
    reconnect_max: 1s
  # Whether the client port supports gRPC server reflection, through which tools
  # such as grpcurl learn the API.
  reflection: true

# Membership, slots (parts of the key space) and replicas. id, slots, key_hash
# and replication_factor must be equal on all nodes.
cluster:
  # Name of the cluster, 1 to 64 bytes. The node ignores nodes of clusters with
  # another name.
  id: shard-cache
  # Gossip addresses of nodes through which this node joins the cluster, as
  # host:port: one or a list. A node skips its own address.
  seeds: []
  # Number of slots that the key space is divided into, 1 to 65535, or at most
  # 16384 with key_hash redis. Not set: 16384, or 1024 with key_hash redis.
  # slots: 16384
  # How keys map to slots. xxh3: by the whole key. redis: by the hash slots and
  # hash tags of Redis Cluster, so that cluster clients send each key to an
  # owner. It cannot change after the cluster has formed.
  key_hash: xxh3
  # Number of owners of each key (N), which are the nodes that store it, 1 to 7.
  # In a cluster with fewer nodes, all of them store every key.
  replication_factor: 3
  # Number of members that must be present before they form the first ring, the
  # set of members that store data, 1 to 10000. Use a majority of the planned
  # number of nodes. Not set: 1 without seeds, 2 with seeds.
  # min_members: 2
  # Only if min_members is 1: how long a node looks for an existing ring before
  # it forms its own. The time starts again when another member appears.
  bootstrap_wait: 3s
  # How long a member stays in the ring after it was marked as down. Then other
  # members take over its slots. It stays longer if fewer than
  # replication_factor members would remain in the ring. Use the same value on
  # all nodes. Not set: 5m with persistence.dir, and 20s without.
  # ring_down_grace: 20s
  # What happens to slots that lost acknowledged writes, because too many of
  # their owners lost their memory. auto: they serve requests again at once,
  # without the lost data. manual: they are unavailable until you run
  # `shard-cache cluster accept-losses`. Not set: manual with persistence.dir,
  # and auto without.
  # on_loss: manual

# Secret between nodes, and TLS and users for clients.
security:
  # File with the secret of the cluster, written by `shard-cache secret new
  # FILE`. It encrypts gossip and peer links, and keeps out nodes without it. If
  # the file has several secrets, the node uses the first and accepts all of
  # them.
  # secret_file: /etc/shard-cache/cluster.secret
  # PEM file with the certificate chain that the node presents to clients. It
  # enables TLS on the client ports, and needs key_file.
  # certificate_file: /etc/shard-cache/tls.crt
  # PEM file with the private key of the certificate in certificate_file.
  # key_file: /etc/shard-cache/tls.key
  # PEM file with the CA that issues client certificates. Clients then need a
  # certificate for everything but health probes.
  # client_ca_file: /etc/shard-cache/clients.crt
  # File with users and their permissions, written by `shard-cache user new`.
  # Clients then authenticate with a token.
  # users_file: /etc/shard-cache/users.yaml
  # Host names under which the HTTP port on a loopback address serves clients
  # without a token, in addition to localhost and IP addresses: one or a list.
  # Add the name of a reverse proxy. "*" allows all names, so that any web page
  # in a browser on this machine can read and change keys.
  allowed_hosts: []
  # Largest number of TLS handshakes per second with clients, and the same
  # number with other nodes, 1 to 1000000. Further handshakes wait for up to 2s.
  # Then the node closes their connections.
  max_handshakes_per_second: 1000
  # Step of enabling security in a running cluster. off: traffic between nodes
  # is unencrypted. accept: the node sends it unencrypted, and accepts both
  # forms. send: it sends it encrypted, and accepts both forms. require: it
  # rejects unencrypted traffic, and clients without the configured TLS,
  # certificate or token. Not set: require if secret_file, certificate_file or
  # users_file is set, off otherwise.
  # mode: accept
  # Whether a node without a secret refuses to start.
  require_secret: false

# Name, zone and shutdown of this node.
node:
  # Name of the node, 1 to 128 bytes. No other node in the cluster may have it.
  # Not set: hostname:gossip-port.
  # name: node1
  # Failure domain of this node, such as a rack, up to 64 bytes. The owners of a
  # key are in different zones if there are enough zones. Empty: the node counts
  # as a zone of its own.
  zone: ""
  # Name of the set of nodes that store the same slots as this one, up to 40
  # bytes. Give a set as many nodes as cluster.replication_factor, one in each
  # zone. ordinal: the number at the end of node.name selects the set, so that
  # cache-0 to cache-2 form set-0. Empty: the node shares slots with all other
  # nodes.
  replica_set: ""
  # Time limit for a graceful shutdown after SIGTERM, at least 5s. At the limit
  # the process ends with exit code 3. A node whose slots still need it
  # continues, until their handoff has made no progress for this long, and for
  # at least 30s.
  drain_timeout: 1m
  # How long a node that shuts down still accepts requests after /readyz and
  # grpc.health.v1 have begun to report it as not ready. In this time, load
  # balancers should stop using it. Use 5s to 10s if yours needs longer.
  drain_notice: 1s
  # How long your environment waits after SIGTERM before it kills the process;
  # 0s if unknown. The node only uses it for a warning: at its start, it logs
  # one if a graceful shutdown may take longer.
  stop_grace_period: 0s
  # What the node does on SIGTERM. leave: it hands its slots over to other
  # nodes, and deletes its data. stay: it keeps its place in the ring and its
  # data for the next start, which needs persistence.dir. Not set: stay with
  # persistence.dir, and leave without.
  # on_stop: leave

# Warm restarts: the node keeps its data in a directory.
persistence:
  # Directory for the node's write-ahead log. Each node needs its own. The node
  # creates it if it does not exist. Not set: the node writes nothing to disk,
  # and restarts empty.
  # dir: /var/lib/shard-cache
  # When the node syncs its log: second or batch. With second, a power loss of
  # several machines can undo the writes of about the last second. With batch,
  # each reply waits for a sync, and no acknowledged write is lost. Use the same
  # value on all nodes.
  sync: second
  # Limit on the size of the log, at least 256MiB. It must be at least 1.6 times
  # the size of the node's data. Otherwise the node continues without a log. Not
  # set: the log stays near 2.75 times the data, and below 3 times
  # server.cache.max_memory or 256MiB, whichever is more.
  # max_size: 8GiB

# Quorums and hedged reads. read_quorum and write_quorum must be equal on all
# nodes.
client:
  # Number of owners that take part in a request at consistency QUORUM. N is
  # cluster.replication_factor. R + W must be more than N, W must be more than
  # half of N, and R must be at least half of N.
  quorum:
    # Owners that must answer a read (R), 1 to 7.
    read_quorum: 2
    # Owners that must store a write (W), 1 to 7.
    write_quorum: 2
    # How the node answers reads at consistency QUORUM. Both return every
    # acknowledged write. local: an owner answers from its own copy, which
    # assumes that clocks advance at similar rates. quorum: each read asks R
    # owners.
    reads: local
  # Hedged reads: if an owner is slow to answer, the node also sends the read to
  # another owner.
  hedging:
    # Whether the node hedges reads.
    enabled: true
    # Longest time that the node waits for an owner before it hedges the read.
    # The node waits less if the owner usually answers faster. Must be shorter
    # than server.limits.request_timeout.
    timeout: 100ms
    # Largest share of its reads that the node hedges, 0 to 1.
    ratio: 0.1

# Behaviour if too few owners are available.
quorum:
  # If true, all reads and writes succeed even if fewer owners answer than their
  # consistency level requires, but at least one. The response then has degraded
  # = true. If false, this applies only to requests that set the option degrade.
  # Atomic updates always need a quorum.
  degrade: false

# Hinted handoff: the node keeps each write that an owner of the key missed, and
# delivers it when the owner is back.
hints:
  # Memory for the hints that this node keeps for one owner. At the limit the
  # node drops the oldest of them. The owner then repairs the slots of the
  # dropped hints.
  target_bytes_max: 64MiB
  # Memory for all hints of this node. At the limit the node drops the oldest.
  # Their owners then repair the slots of the dropped hints.
  total_bytes_max: 256MiB
  # How long the node keeps a hint, counted from the first write of the key that
  # the owner missed. Then it drops the hint, and the owner repairs the slot.
  window: 3h

# Atomic updates, such as locks, counters and compare-and-set.
updates:
  # Largest number of updates of one key that wait at this node, 1 to 1000000.
  # The node rejects further ones with UNAVAILABLE.
  queue_max: 10000
  # How often updates from other nodes may preempt an update of the same key, 1
  # to 1000. Then the client gets UNAVAILABLE.
  tries_max: 16
  # Largest number of keys for which this node, as an owner, tracks an
  # unfinished update, 1 to 100000000. Each takes 150 bytes and the size of the
  # key. At the limit, updates of further keys fail with UNAVAILABLE.
  promises_max: 65536
  # Values above this size stay on their owners: an update sends only the parts
  # that have changed, and an owner executes Redis commands that read a part of
  # the value.
  large_value_size: 4KiB

# Records of deleted keys. They prevent older values from reappearing.
tombstones:
  # How long the node remembers a deleted key. The time during which a member of
  # the ring is offline does not count. Must be longer than hints.window.
  life: 4h
  # Memory for the tombstones of this node, in addition to max_memory. Above a
  # quarter of it, the node drops the tombstones that a majority of owners no
  # longer needs. At the limit, deletes and updates wait. Not set: a sixteenth
  # of max_memory, at least 32MiB.
  # bytes_max: 32MiB

# Common rate limit of this node's hint delivery, repair and handoff.
background:
  # Bytes of keys and values per second that this node transfers in all: copies
  # for handoff and repair, and hints that it delivers. At least 64KiB. Handoff
  # and repair also have limits of their own.
  bytes_per_second_max: 32MiB

# Copies of slots to new owners, after nodes have joined, left or restarted.
handoff:
  # Bytes of keys and values per second that this node copies as a new owner of
  # slots, at least 64KiB. It copies more slowly under load. If requests wait
  # for a slot, the node copies it without this limit.
  bytes_per_second_max: 32MiB

# Anti-entropy: the owners of a slot compare their copies, and copy the records
# that they lack.
repair:
  # Longest time between two comparisons of this node with the same other node.
  # Each comparison covers all slots that both nodes own. The node compares
  # earlier after a network partition, a change of the ring, or dropped hints.
  interval: 1m
  # Bytes of keys and values that the node copies for repair per second, at
  # least 64KiB. It copies more slowly under load.
  bytes_per_second_max: 8MiB

# Logs and traces.
telemetry:
  # Least severe level that the node logs: off, error, warn, info, debug or
  # trace. debug and trace apply only to shard-cache itself. Its libraries then
  # log at info.
  log_level: info
  # Format of log lines: auto (pretty on a terminal, json otherwise), pretty or
  # json.
  log_format: auto
  # Traces of requests across nodes, exported with OTLP. OTEL_* environment
  # variables override the values of this section in a file.
  traces:
    # Whether the node exports traces if endpoint is set.
    enabled: true
    # http or https URL of the collector. With http/protobuf, the path defaults
    # to /v1/traces. Not set: no traces.
    # endpoint: http://127.0.0.1:4317
    # Protocol of the collector: grpc (usually port 4317) or http/protobuf
    # (usually port 4318).
    protocol: grpc
    # PEM file with the CA that issued the certificate of an https collector.
    # Not set: the public CAs.
    # ca_file: /etc/shard-cache/collector-ca.pem
    # PEM file with a client certificate, if the collector requires one.
    # certificate_file: /etc/shard-cache/collector-client.pem
    # PEM file with the private key of certificate_file. Not set: the key is in
    # certificate_file.
    # key_file: /etc/shard-cache/collector-client.key
    # Which requests are traced: always_on, always_off or traceidratio (the
    # share that the field ratio sets). With the prefix parentbased_, the node
    # follows the client's decision if the client has already decided.
    sampler: parentbased_traceidratio
    # Share of the requests that traceidratio and parentbased_traceidratio
    # trace, 0 to 1.
    ratio: 0.01
    # service.name of the spans. Not set: the service.name in
    # resource_attributes, or else shard-cache.
    # service_name: shard-cache
    # Additional resource attributes of all spans: one name=value or a list,
    # with percent-encoded values.
    resource_attributes: []
    # Largest number of spans that wait for export, 1 to 1000000. The node drops
    # further spans, and counts them.
    queue_spans_max: 2048
    # Largest number of spans in one export. Must not exceed queue_spans_max.
    batch_spans_max: 512
    # Longest time that a finished span waits for its export.
    flush_interval: 5s
    # Timeout of an export. After it, the node drops the spans of this export,
    # and counts them.
    export_timeout: 10s

# Profiling.
debug:
  # Callers that may take profiles at /debug/pprof: loopback (this machine), all
  # or off.
  pprof: loopback
