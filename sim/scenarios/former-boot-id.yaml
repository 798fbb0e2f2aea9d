# Node 0 is frozen while node 4 loses its disk, and joins under a new boot id. Then all other nodes crash. They learn
# the members from node 0, which still reports the former boot id as alive. Node 4 must continue with its data.
seed: 1
seconds: 25
topology: {nodes: 5, log_bytes: 4000000}
load: {rate: 100, keys: 300}
faults:
  - {at: 3s, kind: pause, nodes: [0], for: 14s}
  - {at: 3s, kind: isolate, nodes: [0], for: 14s}
  - {at: 8s, kind: disk_lost, nodes: [4], for: 1s}
  - {at: 16s, kind: kill, nodes: [1], for: 1s}
  - {at: 16s, kind: kill, nodes: [2], for: 1s}
  - {at: 16s, kind: kill, nodes: [3], for: 1s}
  - {at: 16s, kind: kill, nodes: [4], for: 6s}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 200
  hits_min: 100
  judged_min: 300
  faults_min: 6
  during_faults_min: 500
expect: kept
