# Each key has one copy. Node 1 restarts on a backup of its directory. Later the log of node 0 fails on a read-only
# disk, and all nodes crash before the disk works again. Neither log may bring deleted values back.
seed: 1
seconds: 40
topology: {nodes: 3, replication_factor: 1, log_bytes: 4000000}
load: {rate: 200, keys: 300, set: 30, delete: 30}
faults:
  - {at: 3s, kind: disk_old, nodes: [1], for: 6s}
  - {at: 18s, kind: disk_error, nodes: [0], for: 10s, draws: 8}
  - {at: 26s, kind: kill, nodes: [0], for: 4s}
  - {at: 26500ms, kind: outage, nodes: [1, 2], for: 100ms}
promises: all
floors:
  operations_min: 5000
  acknowledged_min: 2000
  hits_min: 800
  judged_min: 1500
  faults_min: 4
  during_faults_min: 1000
expect: kept
