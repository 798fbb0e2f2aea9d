# Node 1 misses deletes, and the other nodes drop their tombstones. Just as node 1 returns, node 2 restarts empty and
# copies from both of its peers. Deleted keys must stay deleted.
seed: 1
seconds: 45
topology: {nodes: 3, replication_factor: 3, slots: 1024, tombstone_bytes: 8000, hint_window: 1s}
load: {rate: 400, keys: 2000, set: 25, delete: 15}
faults:
  - {at: 12s, kind: isolate, nodes: [1], for: 20s}
  - {at: 31s, kind: kill, nodes: [2], for: 500ms}
promises: all
floors:
  operations_min: 10000
  acknowledged_min: 3000
  hits_min: 3000
  judged_min: 4000
  faults_min: 2
  during_faults_min: 3000
expect: kept
