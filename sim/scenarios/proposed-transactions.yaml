# Each node owns all keys, and proposes its transactions or forwards them to the sequencer. Leases end almost at once.
seed: 1
seconds: 30
topology: {nodes: 3, replication_factor: 3, slots: 16, lease_percent: 1}
network: {delay: 1ms, jitter: 2ms, loss_percent: 1}
load: {rate: 10, keys: 20, updates: 0, transactions: 200}
faults:
  - {at: 5s, kind: kill, nodes: [0], for: 2s}
  - {at: 12s, kind: pause, nodes: [1], for: 1s}
  - {at: 18s, kind: isolate, nodes: [2], for: 2s}
promises: all
floors:
  operations_min: 500
  acknowledged_min: 100
  hits_min: 100
  judged_min: 100
  faults_min: 3
  during_faults_min: 10
expect: kept
