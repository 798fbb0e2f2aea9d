# Nodes 1 and 2 miss updates, and their hints expire. Nodes 3 and 4 restart empty while node 0, which alone has the
# newest values, is cut off. No key may be updated from the values of the other four. Updates are rare, because the
# checker cannot order many with an unknown outcome.
seed: 1
seconds: 20
topology: {nodes: 5, replication_factor: 5, hint_window: 1s}
load: {rate: 60, updates: 3, appends: 100}
faults:
  - {at: 1s, kind: isolate, nodes: [1], for: 6s}
  - {at: 1s, kind: isolate, nodes: [2], for: 6s}
  - {at: 5s, kind: isolate, nodes: [0], for: 10s}
  - {at: 5s, kind: kill, nodes: [3], for: 2s}
  - {at: 5s, kind: kill, nodes: [4], for: 2s}
promises: all
floors:
  operations_min: 800
  acknowledged_min: 100
  hits_min: 50
  judged_min: 50
  faults_min: 5
  during_faults_min: 200
expect: kept
