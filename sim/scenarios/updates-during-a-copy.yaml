# Node 1 misses updates, and its hints expire. Node 2 restarts empty while node 0, which alone has the newest values, is
# cut off. Node 0 then returns on a slow network. No key may be updated or settled from the values of the other two.
seed: 2
seconds: 20
topology: {nodes: 3, replication_factor: 3, hint_window: 1s}
load: {rate: 60, updates: 40, deadline: 5s}
faults:
  - {at: 1s, kind: isolate, nodes: [1], for: 4s}
  - {at: 3s, kind: isolate, nodes: [0], for: 7s}
  - {at: 3s, kind: kill, nodes: [2], for: 2s}
  - {at: 9s, kind: slow, nodes: [0], for: 8s, delay: 80ms}
promises: all
floors:
  operations_min: 800
  acknowledged_min: 100
  hits_min: 50
  judged_min: 50
  faults_min: 4
  during_faults_min: 200
expect: kept
