# The cluster doubles while a node is paused. When it resumes, its waiting reads go to the former owners.
seed: 1
seconds: 14
topology: {nodes: 12, first_nodes: 6, min_members: 6, slots: 256}
load: {rate: 600, keys: 100, set: 10, delete: 0, updates: 0, default_ttl: 0s}
faults:
  - {at: 2s, kind: join, nodes: [6, 7, 8, 9, 10, 11]}
  - {at: 2s, kind: pause, nodes: [1], for: 8s}
promises: all
floors:
  operations_min: 4000
  acknowledged_min: 250
  hits_min: 1000
  judged_min: 1000
  faults_min: 2
  during_faults_min: 1000
expect: kept
