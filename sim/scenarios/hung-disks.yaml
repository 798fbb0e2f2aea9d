# The disk of each node hangs in turn, while Redis clients of all nodes run commands and transactions on the same few
# keys. The two healthy nodes are a quorum, so they must not wait for the third or for its leases.
seed: 1
seconds: 60
topology: {nodes: 3, replication_factor: 3, log_bytes: 4000000}
load: {rate: 40, updates: 24, redis: 100, updated_keys: 24, value_bytes: 4000}
faults:
  - {at: 2s, kind: disk_stall, nodes: [0], for: 15s}
  - {at: 22s, kind: disk_stall, nodes: [1], for: 15s}
  - {at: 42s, kind: disk_stall, nodes: [2], for: 15s}
promises: all
floors:
  operations_min: 3000
  acknowledged_min: 500
  hits_min: 300
  judged_min: 300
  faults_min: 3
  during_faults_min: 2000
expect: kept
