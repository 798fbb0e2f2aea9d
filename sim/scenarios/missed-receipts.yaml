# Node 1 misses the receipts of node 0, and gets later plain writes of the same keys. Node 3 repeats its requests late.
seed: 2
seconds: 15
topology: {nodes: 4, replication_factor: 3, slots: 16}
network: {delay: 200us, jitter: 1ms}
load: {rate: 10, keys: 20, updates: 500, updated_keys: 12, updated_at_once: 12}
faults:
  - {at: 1s, kind: cut, nodes: [0, 1], for: 13s}
  - {at: 1s, kind: reset, nodes: [3, 0], for: 13s}
  - {at: 1s, kind: stutter, nodes: [3], for: 13s}
promises: all
floors:
  operations_min: 4000
  acknowledged_min: 1500
  hits_min: 50
  judged_min: 50
  faults_min: 3
  during_faults_min: 1000
expect: kept
