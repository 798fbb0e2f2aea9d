# Clients at all nodes poll a list that is mostly empty. One-way resets drop the answers to forwards that were executed.
seed: 1
seconds: 30
topology: {nodes: 3, replication_factor: 3, slots: 16}
network: {delay: 2ms, jitter: 1ms}
load: {rate: 10, keys: 20, updates: 0, queues: 200}
faults:
  - {at: 1s, kind: reset, nodes: [0, 1], one_way: true, for: 28s, draws: 1}
  - {at: 1s, kind: reset, nodes: [1, 2], one_way: true, for: 28s, draws: 2}
  - {at: 1s, kind: reset, nodes: [2, 0], one_way: true, for: 28s, draws: 3}
promises: all
floors:
  operations_min: 200
  acknowledged_min: 50
  hits_min: 50
  judged_min: 50
  faults_min: 3
  during_faults_min: 100
expect: kept
