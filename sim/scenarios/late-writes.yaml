# Node 0 cannot reach node 2, and its writes reach node 1 late. Many are never acknowledged, and node 2 raises marks
# without them. If a read has returned such a write, no later read may miss.
seed: 1
seconds: 40
topology: {nodes: 3, replication_factor: 3, tombstone_bytes: 3000, profile: wan, stall_timeout: 5s, slots: 16}
load: {rate: 300, keys: 2000, set: 40, delete: 15, deadline: 5s, one: 30}
faults:
  - {at: 3s, kind: slow, nodes: [0, 1], for: 34s, delay: 700ms}
  - {at: 3s, kind: cut, nodes: [0, 2], for: 34s}
promises: all
floors:
  operations_min: 6000
  acknowledged_min: 1000
  hits_min: 1000
  judged_min: 1000
  faults_min: 2
  during_faults_min: 2000
expect: kept
