# Packets are lost, so the writes of a pipeline reach their owners at different times. With four nodes, some pipelines
# are chains, and the others are transactions.
seed: 1
seconds: 30
topology: {nodes: 4, replication_factor: 3, slots: 16}
network: {delay: 1ms, jitter: 3ms, loss_percent: 2}
load: {rate: 10, keys: 20, updates: 0, transactions: 10}
faults:
  - {at: 20s, kind: pause, nodes: [1], for: 1s}
promises: all
floors:
  operations_min: 200
  acknowledged_min: 50
  hits_min: 50
  judged_min: 50
  faults_min: 1
  during_faults_min: 1
expect: kept
