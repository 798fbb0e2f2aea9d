# Executors stall between their rounds, so origins repeat their updates at other owners, whose rounds overlap theirs.
seed: 3
seconds: 15
topology: {nodes: 5, replication_factor: 3, slots: 16}
network: {delay: 1ms, jitter: 2ms}
load: {rate: 10, keys: 20, updates: 200, updated_keys: 20, updated_at_once: 20}
faults:
  - {at: 1s, kind: stutter, nodes: [0], for: 13s, draws: 1}
  - {at: 1s, kind: stutter, nodes: [1], for: 13s, draws: 2}
  - {at: 1s, kind: slow, nodes: [2], for: 13s, delay: 60ms}
promises: all
floors:
  operations_min: 2000
  acknowledged_min: 600
  hits_min: 50
  judged_min: 50
  faults_min: 3
  during_faults_min: 1000
expect: kept
