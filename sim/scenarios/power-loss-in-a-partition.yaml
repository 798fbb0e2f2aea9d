# Node 2 misses the writes that node 1 coordinates, so only node 0 can show them to it. Then node 0 loses power. No
# acknowledged write may be lost.
seed: 1
seconds: 30
topology: {nodes: 3, replication_factor: 3, log_bytes: 4000000}
load: {rate: 200, keys: 100, set: 40}
faults:
  - {at: 2s, kind: cut, nodes: [1, 2], for: 27s}
  - {at: 5900ms, kind: power, nodes: [0], for: 10ms}
  - {at: 15400ms, kind: power, nodes: [0], for: 10ms}
promises: all
floors:
  operations_min: 3000
  acknowledged_min: 700
  hits_min: 300
  judged_min: 500
  faults_min: 2
  during_faults_min: 500
expect: kept
