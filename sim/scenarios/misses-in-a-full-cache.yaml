# The owners of a key evict its value at different times. If a read or a scan has found no value, no later read may
# return it.
seed: 1
seconds: 20
topology: {nodes: 5, replication_factor: 3, capacity_entries: 8}
load: {rate: 30, keys: 300, set: 60, flushed: 40}
faults:
  - {at: 5s, kind: pause, nodes: [1], for: 3s}
  - {at: 12s, kind: kill, nodes: [2], for: 2s}
promises: all
floors:
  operations_min: 300
  acknowledged_min: 100
  hits_min: 1
  judged_min: 1
  faults_min: 2
  during_faults_min: 0
expect: kept
