# One of two replica sets crashes and restarts empty, during transactions on keys of one or both sets. The other set
# keeps its keys, with each acknowledged transaction.
seed: 1
seconds: 6
topology: {nodes: 6, slots: 16, replica_set_size: 3, key_hash: redis}
network: {delay: 10ms, jitter: 2ms}
load: {rate: 50, keys: 20, updates: 0, accounts: 48}
faults:
  - {at: 2s, kind: kill, nodes: [3], for: 2s}
  - {at: 2s, kind: kill, nodes: [4], for: 2s}
  - {at: 2s, kind: kill, nodes: [5], for: 2s}
promises: all
floors:
  operations_min: 100
  acknowledged_min: 20
  hits_min: 10
  judged_min: 10
  faults_min: 3
  during_faults_min: 10
expect: kept
