# Ten clients at five nodes compete for two keys with updates, scripts and transactions. One node at a time
# stutters, also while it holds or grants a turn. Commands at the other nodes must succeed within 1 s.
seed: 1
seconds: 38
one_fault: true
topology: {nodes: 5, slots: 64, stall_timeout: 250ms}
network: {delay: 2ms, jitter: 1ms}
load: {rate: 20, clients: 2, updates: 0, hot_key_clients: 2}
faults:
  - {at: 2s, kind: stutter, nodes: [0], for: 4s, draws: 100}
  - {at: 8s, kind: stutter, nodes: [1], for: 4s, draws: 101}
  - {at: 14s, kind: stutter, nodes: [2], for: 4s, draws: 102}
  - {at: 20s, kind: stutter, nodes: [3], for: 4s, draws: 103}
  - {at: 26s, kind: stutter, nodes: [4], for: 4s, draws: 104}
  - {at: 32s, kind: stutter, nodes: [0], for: 4s, draws: 105}
promises: all
floors:
  operations_min: 1000
  acknowledged_min: 200
  hits_min: 400
  judged_min: 400
  faults_min: 6
  during_faults_min: 300
expect: kept
