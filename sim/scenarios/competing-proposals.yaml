# Each node owns all keys, and proposes their updates. The jitter lets proposals cross each other.
seed: 1
seconds: 20
topology: {nodes: 3, replication_factor: 3, slots: 16}
network: {delay: 1ms, jitter: 8ms, loss_percent: 1}
load: {rate: 10, keys: 20, updates: 400, updated_keys: 200}
faults:
  - {at: 5s, kind: isolate, nodes: [1], for: 1s}
  - {at: 12s, kind: pause, nodes: [2], for: 1s}
promises: all
floors:
  operations_min: 2000
  acknowledged_min: 1000
  hits_min: 50
  judged_min: 50
  faults_min: 2
  during_faults_min: 100
expect: kept
