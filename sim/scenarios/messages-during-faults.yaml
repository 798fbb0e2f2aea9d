# Subscribers stay connected while their nodes and those of the publishers stall, are cut off, and crash with late
# messages.
seed: 1
seconds: 45
topology: {nodes: 3, replication_factor: 3, slots: 16}
load: {rate: 10, keys: 20, updates: 0, tracking_clients: 1}
faults:
  - {at: 3s, kind: isolate, nodes: [0], for: 6s}
  - {at: 11s, kind: kill, nodes: [0], for: 2s}
  - {at: 16s, kind: isolate, nodes: [1], for: 6s}
  - {at: 20s, kind: kill, nodes: [1], for: 1s}
  - {at: 28s, kind: pause, nodes: [2], for: 6s}
  - {at: 36s, kind: isolate, nodes: [0], for: 8s}
promises: all
floors:
  operations_min: 200
  acknowledged_min: 50
  hits_min: 20
  judged_min: 20
  faults_min: 6
  during_faults_min: 50
expect: kept
