# Clients send pipelines on so many keys that most of them run as batches of proposals.
seed: 1
seconds: 20
topology: {nodes: 3, replication_factor: 3, slots: 16}
network: {delay: 1ms, jitter: 4ms}
load: {rate: 10, keys: 20, updates: 400, redis: 50, pipelines: 100, updated_keys: 400, updated_at_once: 400}
faults:
  - {at: 3s, kind: kill, nodes: [0], for: 2s}
  - {at: 9s, kind: one_way_cut, nodes: [1, 2], for: 2s}
  - {at: 14s, kind: stutter, nodes: [2], for: 3s}
promises: all
floors:
  operations_min: 2000
  acknowledged_min: 1000
  hits_min: 50
  judged_min: 50
  faults_min: 3
  during_faults_min: 100
expect: kept
