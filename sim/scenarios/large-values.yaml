# Clients append to values that travel by reference, and that checkpoints write in many parts. Node 1 misses more
# patches than the backlog holds. It must catch up under continuous updates, because node 0 then stops. Later all nodes
# crash.
seed: 3
seconds: 20
topology: {nodes: 3, replication_factor: 3, slots: 16, inline_bytes: 8, log_bytes: 100000}
load: {rate: 20, keys: 20, updates: 150, appends: 98}
faults:
  - {at: 2s, kind: isolate, nodes: [1], for: 3s}
  - {at: 8s, kind: kill, nodes: [0], for: 3s}
  - {at: 13s, kind: outage, nodes: [0, 1, 2], for: 100ms}
  - {at: 18s, kind: outage, nodes: [0, 1, 2], for: 100ms}
promises: all
floors:
  operations_min: 2000
  acknowledged_min: 1000
  hits_min: 50
  judged_min: 50
  faults_min: 4
  during_faults_min: 500
expect: kept
