# Node 2 misses writes, and node 1 loses power before it has synced them. While node 0, which alone has them, does not
# answer, the other two must not serve these keys.
seed: 1
seconds: 12
topology: {nodes: 3, replication_factor: 3, slots: 16, log_bytes: 4000000}
load: {rate: 200, keys: 500, updates: 0}
faults:
  - {at: 2s, kind: isolate, nodes: [2], for: 2s}
  - {at: 3s, kind: disk_stall, nodes: [1], for: 1s}
  - {at: 3900ms, kind: power, nodes: [1], for: 100ms}
  - {at: 3900ms, kind: isolate, nodes: [0], for: 7s}
promises: all
floors:
  operations_min: 500
  acknowledged_min: 100
  hits_min: 50
  judged_min: 50
  faults_min: 4
  during_faults_min: 10
expect: kept
