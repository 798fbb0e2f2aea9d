# Three nodes sync before each reply. All machines lose power twice. After the first time, one of them stays offline for
# ten seconds. Later one machine loses power. No acknowledged write may be lost.
seed: 1
seconds: 40
topology:
  nodes: 3
  replication_factor: 3
  log_bytes: 4000000
  sync: batch
load:
  rate: 120
  keys: 100
  set: 40
  delete: 5
faults:
  - {at: 5s, kind: blackout, nodes: [0, 1, 2], back: [0, 2], for: 10s}
  - {at: 22s, kind: blackout, nodes: [0, 1, 2], for: 1s}
  - {at: 33s, kind: power, nodes: [1], for: 1s}
promises: all
floors:
  operations_min: 3000
  acknowledged_min: 700
  hits_min: 300
  judged_min: 500
  faults_min: 3
  during_faults_min: 500
expect: kept
