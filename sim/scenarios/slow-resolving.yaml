# Two coordinators reach some owners late, so they resolve the intents of a transaction at different times. After a read
# has returned the new value of one key, no read may return the old value of another.
seed: 2
seconds: 20
topology: {nodes: 9, replication_factor: 3, slots: 64}
load: {rate: 30, keys: 20, updates: 0, transactions: 1000}
faults:
  - {at: 1s, kind: slow, nodes: [0, 5], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [0, 6], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [0, 7], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [0, 8], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [1, 5], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [1, 6], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [1, 7], for: 18s, delay: 10ms}
  - {at: 1s, kind: slow, nodes: [1, 8], for: 18s, delay: 10ms}
promises: all
floors:
  operations_min: 500
  acknowledged_min: 100
  hits_min: 50
  judged_min: 50
  faults_min: 8
  during_faults_min: 10
expect: kept
