# Nodes stall or are cut off until gossip declares them down. Their clients stay connected, and must learn each outcome.
seed: 1
seconds: 50
topology: {nodes: 3, replication_factor: 3, slots: 16}
network: {delay: 10ms, jitter: 2ms}
load: {rate: 10, keys: 20, updates: 0, collections: 100, queues: 40, huge_value_bytes: 16384, awaits_outcomes: true}
faults:
  - {at: 2s, kind: isolate, nodes: [0], for: 8s}
  - {at: 16s, kind: pause, nodes: [1], for: 8s}
  - {at: 28s, kind: isolate, nodes: [2], for: 8s}
  - {at: 42s, kind: pause, nodes: [0], for: 3s}
promises: all
floors:
  operations_min: 200
  acknowledged_min: 50
  hits_min: 50
  judged_min: 50
  faults_min: 4
  during_faults_min: 100
expect: kept
