# Node 0 is cut off while nodes 3 and 4 lose their disks in turn, and join under new boot ids. Then both crash, and
# stay offline beyond the grace period. After the partition, all rosters must keep their new boot ids.
seed: 2
seconds: 55
topology: {nodes: 5, ring_down_grace: 2s, log_bytes: 4000000}
load: {rate: 50, keys: 300}
faults:
  - {at: 1s, kind: isolate, nodes: [0], for: 37s}
  - {at: 12s, kind: disk_lost, nodes: [3], for: 1s}
  - {at: 19s, kind: disk_lost, nodes: [4], for: 1s}
  - {at: 27s, kind: kill, nodes: [3], for: 23s}
  - {at: 27s, kind: kill, nodes: [4], for: 23s}
promises: all
floors:
  operations_min: 2500
  acknowledged_min: 200
  hits_min: 100
  judged_min: 300
  faults_min: 5
  during_faults_min: 500
expect: kept
