# With this many slots, nodes move them in several batches after each change of the ring. Two nodes join at once, one
# restarts empty, and two leave at once.
seed: 1
seconds: 50
topology:
  nodes: 5
  first_nodes: 3
  replication_factor: 3
  slots: 4096
load:
  rate: 100
  keys: 300
  set: 40
  delete: 10
faults:
  - {at: 5s, kind: join, nodes: [3, 4]}
  - {at: 25s, kind: kill, nodes: [2], for: 2s}
  - {at: 38s, kind: leave, nodes: [0]}
  - {at: 38s, kind: leave, nodes: [1]}
promises: all
floors:
  operations_min: 3000
  acknowledged_min: 1000
  hits_min: 300
  judged_min: 500
  faults_min: 4
expect: kept
