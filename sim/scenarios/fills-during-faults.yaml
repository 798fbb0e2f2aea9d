# Services cache the rows of a database with fill tokens, while nodes crash, stall and are cut off.
seed: 1
seconds: 40
topology: {nodes: 5, replication_factor: 3, slots: 16}
network: {delay: 2ms, jitter: 1ms}
load: {rate: 10, keys: 20, updates: 0, fills: 200}
faults:
  - {at: 2s, kind: pause, nodes: [0], for: 4s}
  - {at: 8s, kind: isolate, nodes: [1], for: 5s}
  - {at: 20s, kind: kill, nodes: [2], for: 5s}
promises: all
floors:
  operations_min: 200
  acknowledged_min: 50
  hits_min: 50
  judged_min: 50
  faults_min: 3
  during_faults_min: 50
expect: kept
