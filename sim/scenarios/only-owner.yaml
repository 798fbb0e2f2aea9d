# Each key has one owner. While the owners change, clients write few keys. An owner that cannot acknowledge a write
# must not store it, because its coordinator repeats it with a higher version.
seed: 1
seconds: 14
topology: {nodes: 5, first_nodes: 2, replication_factor: 1, log_bytes: 4000000}
load: {rate: 400, keys: 4, set: 50}
faults:
  - {at: 2s, kind: join, nodes: [2]}
  - {at: 4s, kind: join, nodes: [3]}
  - {at: 6s, kind: join, nodes: [4]}
  - {at: 8s, kind: blackout, nodes: [0, 1, 2, 3, 4], for: 100ms}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 500
  hits_min: 500
  judged_min: 500
  faults_min: 4
  during_faults_min: 1
expect: kept
