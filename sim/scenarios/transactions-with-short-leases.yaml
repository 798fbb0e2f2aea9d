# Leases end almost at once and packets are lost, so other requests overtake transactions between any two rounds. With
# nine nodes, most coordinators do not own their keys.
seed: 4
seconds: 90
topology: {nodes: 9, replication_factor: 3, slots: 64, lease_percent: 1, hedge_share: 0}
network: {delay: 1ms, jitter: 2ms, loss_percent: 1}
load: {rate: 10, keys: 20, updates: 0, transactions: 1000}
faults:
  - {at: 10s, kind: kill, nodes: [4], for: 2s}
  - {at: 20s, kind: pause, nodes: [2], for: 1s}
promises: all
floors:
  operations_min: 1500
  acknowledged_min: 250
  hits_min: 700
  judged_min: 1000
  faults_min: 2
  during_faults_min: 10
  compared_min: 10
expect: kept
