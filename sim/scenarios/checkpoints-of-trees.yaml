# Each key has one copy. Clients append to values while checkpoints write them in many parts, and all nodes crash again
# and again. No append may be lost.
seed: 2
seconds: 20
topology: {nodes: 3, replication_factor: 1, slots: 16, inline_bytes: 1, log_bytes: 400000}
load: {rate: 150, keys: 10, set: 80, value_bytes: 1000, huge_value_bytes: 16000, updates: 300, appends: 100}
faults:
  - {at: 10s, kind: outage, nodes: [0, 1, 2], for: 300ms}
  - {at: 13s, kind: outage, nodes: [0, 1, 2], for: 300ms}
  - {at: 16s, kind: outage, nodes: [0, 1, 2], for: 300ms}
  - {at: 19s, kind: outage, nodes: [0, 1, 2], for: 300ms}
promises: all
floors:
  operations_min: 3000
  acknowledged_min: 1500
  hits_min: 50
  judged_min: 50
  faults_min: 4
  during_faults_min: 1
expect: kept
