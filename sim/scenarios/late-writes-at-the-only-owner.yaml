# Each key has one copy. Links break while they carry writes, which reach the owner after their nodes have reported an
# unknown outcome and reconnected. These writes must not overtake later requests.
seed: 1
seconds: 50
topology: {nodes: 3, replication_factor: 1, slots: 64}
load: {rate: 200, keys: 100, updates: 60, updated_keys: 18}
faults:
  - {at: 1s, kind: one_way_cut, nodes: [0, 1], for: 2000ms}
  - {at: 5s, kind: one_way_cut, nodes: [1, 2], for: 2200ms}
  - {at: 9s, kind: one_way_cut, nodes: [2, 0], for: 2400ms}
  - {at: 13s, kind: one_way_cut, nodes: [0, 2], for: 2600ms}
  - {at: 17s, kind: one_way_cut, nodes: [1, 0], for: 2000ms}
  - {at: 21s, kind: one_way_cut, nodes: [2, 1], for: 2200ms}
  - {at: 25s, kind: one_way_cut, nodes: [0, 1], for: 2400ms}
  - {at: 29s, kind: one_way_cut, nodes: [1, 2], for: 2600ms}
  - {at: 33s, kind: one_way_cut, nodes: [2, 0], for: 2000ms}
  - {at: 37s, kind: one_way_cut, nodes: [0, 2], for: 2200ms}
  - {at: 41s, kind: one_way_cut, nodes: [1, 0], for: 2400ms}
  - {at: 45s, kind: one_way_cut, nodes: [2, 1], for: 2600ms}
promises: all
floors:
  operations_min: 5000
  acknowledged_min: 1000
  hits_min: 1000
  judged_min: 1000
  faults_min: 12
  during_faults_min: 1000
expect: kept
