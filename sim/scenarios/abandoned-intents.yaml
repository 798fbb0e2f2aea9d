# Many packets are lost and leases end almost at once, so requests find intents, and compete to resolve them.
seed: 1
seconds: 90
topology: {nodes: 9, replication_factor: 3, slots: 64, lease_percent: 1, hedge_share: 0}
network: {delay: 1ms, jitter: 2ms, loss_percent: 8}
load: {rate: 1, keys: 20, updates: 0, transactions: 1000}
promises: all
floors:
  operations_min: 500
  acknowledged_min: 10
  hits_min: 10
  judged_min: 10
  faults_min: 0
  during_faults_min: 0
expect: kept
