# Like former-boot-id.yaml, but node 4 stays offline beyond the grace period. The rosters then agree on its former
# boot id, because gossip knows no other. Node 4 must still continue with its data.
seed: 1
seconds: 50
topology: {nodes: 5, ring_down_grace: 2s, log_bytes: 4000000}
load: {rate: 100, keys: 300}
faults:
  - {at: 3s, kind: pause, nodes: [0], for: 14s}
  - {at: 3s, kind: isolate, nodes: [0], for: 14s}
  - {at: 8s, kind: disk_lost, nodes: [4], for: 1s}
  - {at: 16s, kind: kill, nodes: [1], for: 1s}
  - {at: 16s, kind: kill, nodes: [2], for: 1s}
  - {at: 16s, kind: kill, nodes: [3], for: 1s}
  - {at: 16s, kind: kill, nodes: [4], for: 30s}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 200
  hits_min: 100
  judged_min: 300
  faults_min: 6
  during_faults_min: 500
expect: kept
