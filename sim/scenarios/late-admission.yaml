# Node 0 is cut off while three nodes join, and two of them crash. After the partition, its roster has the latest
# admission, and the other nodes restart with it. It must list the two, so that they continue with their data.
seed: 2
seconds: 32
topology: {nodes: 7, first_nodes: 4, log_bytes: 4000000}
load: {rate: 100, keys: 300}
faults:
  - {at: 3s, kind: isolate, nodes: [0], for: 20s}
  - {at: 4s, kind: join, nodes: [4, 5, 6]}
  - {at: 13s, kind: kill, nodes: [5], for: 18s}
  - {at: 13s, kind: kill, nodes: [6], for: 18s}
  - {at: 26s, kind: kill, nodes: [1], for: 1s}
  - {at: 26s, kind: kill, nodes: [2], for: 2s}
  - {at: 26s, kind: kill, nodes: [3], for: 3s}
  - {at: 26s, kind: kill, nodes: [4], for: 3s}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 200
  hits_min: 100
  judged_min: 300
  faults_min: 4
  during_faults_min: 500
expect: kept
