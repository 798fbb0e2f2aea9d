# Node 0 is cut off while nodes 4 and 5 join. Then all other nodes crash. The first ones to restart meet only node 0,
# whose roster lacks the new members. Nodes 4 and 5 must still continue with their data.
seed: 2
seconds: 25
topology: {nodes: 6, first_nodes: 4, log_bytes: 4000000}
load: {rate: 100, keys: 300}
faults:
  - {at: 3s, kind: isolate, nodes: [0], for: 14s}
  - {at: 4s, kind: join, nodes: [4, 5]}
  - {at: 16s, kind: kill, nodes: [1], for: 2s}
  - {at: 16s, kind: kill, nodes: [2], for: 3s}
  - {at: 16s, kind: kill, nodes: [3], for: 4s}
  - {at: 16s, kind: kill, nodes: [4], for: 7s}
  - {at: 16s, kind: kill, nodes: [5], for: 7s}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 200
  hits_min: 100
  judged_min: 300
  faults_min: 7
  during_faults_min: 500
expect: kept
