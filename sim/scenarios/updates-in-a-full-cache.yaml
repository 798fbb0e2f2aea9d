# The owners of a key evict its value at different times. If an update has found no value, no later read may return it.
seed: 1
seconds: 60
topology: {nodes: 5, replication_factor: 3, capacity_entries: 12}
load: {rate: 60, keys: 300, set: 60, updates: 40, updated_keys: 18}
promises: all
floors:
  operations_min: 4000
  acknowledged_min: 1500
  hits_min: 300
  judged_min: 200
  faults_min: 0
  during_faults_min: 0
expect: kept
