# Unit tests for each alert of rules.yml: when it fires, and when it does not.
# To run them: promtool test rules rules_test.yml
---
rule_files:
  - rules.yml
evaluation_interval: 1m
tests:
  # NodeDown: fires after a minute, and not for other jobs
  - interval: 1m
    input_series:
      - series: 'up{job="shard-cache", instance="n1:8081"}'
        values: '1 1 0 0 0'
      - series: 'shardcache_build_info{job="shard-cache", instance="n2:8081"}'
        values: '1x5'
      - series: 'up{job="other", instance="x"}'
        values: '0x5'
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 2m
        exp_alerts: []
      - alertname: NodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 cannot be scraped"
              description: >-
                A cluster of three or more nodes tolerates the loss of one node, but not of a second.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown
  # NodeDown: a deleted pod is reported by its peers, separately for each cluster
  - interval: 1m
    input_series:
      - series: 'up{job="shard-cache", namespace="shop", instance="n1:8081"}'
        values: '1x9'
      - series: 'up{job="shard-cache", namespace="shop", instance="n2:8081"}'
        values: '1 1 _x7'
      - series: 'shardcache_members{job="shard-cache", namespace="shop", instance="n1:8081", state="down"}'
        values: '0 0 1x7'
      - series: 'shardcache_members{job="shard-cache", namespace="test", instance="n1:8081", state="down"}'
        values: '0x9'
      - series: 'shardcache_build_info{job="shard-cache", namespace="shop", instance="n1:8081"}'
        values: '1x9'
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 1m
        exp_alerts: []
      - alertname: NodeDown
        eval_time: 5m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              namespace: "shop"
            exp_annotations:
              summary: "shard-cache has lost 1 of its nodes"
              description: >-
                A cluster of three or more nodes tolerates the loss of one node, but not of a second.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown
  # NodeDown: all pods of one of two clusters are deleted
  - interval: 1m
    input_series:
      - series: 'up{job="shard-cache", namespace="shop", instance="n1:8081"}'
        values: '1 1 _x9'
      - series: 'shardcache_build_info{job="shard-cache", namespace="shop", instance="n1:8081"}'
        values: '1 1 _x9'
      - series: 'shardcache_members{job="shard-cache", namespace="shop", instance="n1:8081", state="alive"}'
        values: '3 3 _x9'
      - series: 'shardcache_build_info{job="shard-cache", namespace="test", instance="n1:8081"}'
        values: '1x11'
      - series: 'shardcache_members{job="shard-cache", namespace="test", instance="n1:8081", state="alive"}'
        values: '3x11'
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 1m
        exp_alerts: []
      - alertname: NodeDown
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              namespace: "shop"
            exp_annotations:
              summary: "shard-cache has lost 3 of its nodes"
              description: >-
                A cluster of three or more nodes tolerates the loss of one node, but not of a second.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown
  # NodeDown: with static targets, one alert per node if all nodes are down
  - interval: 1m
    input_series:
      - series: 'up{job="shard-cache", instance="n1:8081"}'
        values: '1 1 0x9'
      - series: 'shardcache_build_info{job="shard-cache", instance="n1:8081"}'
        values: '1 1 _x9'
      - series: 'shardcache_members{job="shard-cache", instance="n1:8081", state="alive"}'
        values: '1 1 _x9'
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 cannot be scraped"
              description: >-
                A cluster of three or more nodes tolerates the loss of one node, but not of a second.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown
  # NodeDown: no node has been scraped for an hour
  - interval: 1m
    input_series:
      - series: 'up{job="other", instance="x"}'
        values: '1x9'
    alert_rule_test:
      - alertname: NodeDown
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
            exp_annotations:
              summary: "No shard-cache node is scraped"
              description: >-
                A cluster of three or more nodes tolerates the loss of one node, but not of a second.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown
  # RestartLoop: more than three starts in half an hour
  - interval: 1m
    input_series:
      - series: 'process_start_time_seconds{job="shard-cache", instance="n1:8081"}'
        values: '1 2 3 4 5 5x30'
    alert_rule_test:
      - alertname: RestartLoop
        eval_time: 3m
        exp_alerts: []
      - alertname: RestartLoop
        eval_time: 5m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 has restarted 4 times in 30 minutes"
              description: "After each restart, the node is empty and copies its data from the other owners."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#restartloop
      - alertname: RestartLoop
        eval_time: 40m
        exp_alerts: []
  # MembershipDisagreement: fires if the views differ for more than two minutes, not during a change
  - interval: 1m
    input_series:
      - series: 'shardcache_membership_view_hash{job="shard-cache", instance="n1:8081"}'
        values: '7 7 8 8 8 8 8 8 8'
      - series: 'shardcache_membership_view_hash{job="shard-cache", instance="n2:8081"}'
        values: '7 7 7 8 8 9 9 9 9'
      - series: 'shardcache_cluster_info{job="shard-cache", instance="n1:8081", cluster_id="shop"}'
        values: '1x8'
      - series: 'shardcache_cluster_info{job="shard-cache", instance="n2:8081", cluster_id="shop"}'
        values: '1x8'
    alert_rule_test:
      - alertname: MembershipDisagreement
        eval_time: 4m
        exp_alerts: []
      - alertname: MembershipDisagreement
        eval_time: 6m
        exp_alerts: []
      - alertname: MembershipDisagreement
        eval_time: 8m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              cluster_id: "shop"
            exp_annotations:
              summary: "The nodes of shard-cache have different views of the membership"
              description: "A network partition is likely. Requests fail on a side without a quorum."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#membershipdisagreement
  # MembershipDisagreement: does not compare clusters with different labels or cluster ids
  - interval: 1m
    input_series:
      - series: 'shardcache_membership_view_hash{job="shard-cache", namespace="test", instance="n1:8081"}'
        values: '7x9'
      - series: 'shardcache_membership_view_hash{job="shard-cache", namespace="live", instance="n1:8081"}'
        values: '8x9'
      - series: 'shardcache_membership_view_hash{job="shard-cache", namespace="live", instance="n2:8081"}'
        values: '9x9'
      - series: 'shardcache_cluster_info{job="shard-cache", namespace="test", instance="n1:8081", cluster_id="a"}'
        values: '1x9'
      - series: 'shardcache_cluster_info{job="shard-cache", namespace="live", instance="n1:8081", cluster_id="a"}'
        values: '1x9'
      - series: 'shardcache_cluster_info{job="shard-cache", namespace="live", instance="n2:8081", cluster_id="b"}'
        values: '1x9'
    alert_rule_test:
      - alertname: MembershipDisagreement
        eval_time: 9m
        exp_alerts: []
  # SlotsLost: fires for declared losses, and for losses that wait for an operator
  - interval: 1m
    input_series:
      - series: 'shardcache_slots_lost_total{job="shard-cache", instance="n1:8081"}'
        values: '0 0 0 5 5 5x30'
      - series: 'shardcache_slots_lost_waiting{job="shard-cache", instance="n1:8081"}'
        values: '0x40'
    alert_rule_test:
      - alertname: SlotsLost
        eval_time: 2m
        exp_alerts: []
      - alertname: SlotsLost
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
            exp_annotations:
              summary: "Slots of shard-cache have lost their data"
              description: "Too many owners lost their memory. Acknowledged writes are lost, and reads return misses."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#slotslost
      - alertname: SlotsLost
        eval_time: 35m
        exp_alerts: []
  # ClockSkew: fires beyond 0.2 s in either direction
  - interval: 1m
    input_series:
      - series: 'shardcache_clock_offset_seconds{job="shard-cache", instance="n1:8081"}'
        values: '0 0.1 -0.3 -0.3 -0.3 -0.3'
      - series: 'shardcache_clock_refusing{job="shard-cache", instance="n1:8081"}'
        values: '0x6'
    alert_rule_test:
      - alertname: ClockSkew
        eval_time: 1m
        exp_alerts: []
      - alertname: ClockSkew
        eval_time: 3m
        exp_alerts: []
      - alertname: ClockSkew
        eval_time: 5m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "The clock of n1:8081 differs from that of its peers"
              description: "If the difference exceeds 0.4 s, the node rejects client requests."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#clockskew
  # QuorumUnavailable: fires after a minute of failed operations
  - interval: 1m
    input_series:
      - series: >-
          shardcache_coordinator_operations_total{job="shard-cache", instance="n1:8081", op="get",
          outcome="unavailable"}
        values: '0 0 0 60 120 180 240'
      - series: >-
          shardcache_coordinator_operations_total{job="shard-cache", instance="n1:8081", op="get",
          outcome="ok"}
        values: '0+60x6'
    alert_rule_test:
      - alertname: QuorumUnavailable
        eval_time: 2m
        exp_alerts: []
      - alertname: QuorumUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
            exp_annotations:
              summary: "Operations on shard-cache cannot reach a quorum"
              description: "1 operations per second fail because a quorum is not available."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#quorumunavailable
  # ErrorBudgetBurn: 2 % of the requests fail for an hour. Client errors do not count
  - interval: 1m
    input_series:
      - series: 'shardcache_requests_total{job="shard-cache", instance="n1:8081", api="grpc", op="get", code="OK"}'
        values: '0+98x90'
      - series: >-
          shardcache_requests_total{job="shard-cache", instance="n1:8081", api="grpc", op="get",
          code="UNAVAILABLE"}
        values: '0+2x90'
      - series: >-
          shardcache_requests_total{job="other-shard-cache", instance="n9:8081", api="grpc", op="get",
          code="OK"}
        values: '0+98x90'
      - series: >-
          shardcache_requests_total{job="other-shard-cache", instance="n9:8081", api="grpc", op="get",
          code="INVALID_ARGUMENT"}
        values: '0+2x90'
    alert_rule_test:
      - alertname: ErrorBudgetBurn
        eval_time: 1m
        exp_alerts: []
      - alertname: ErrorBudgetBurn
        eval_time: 80m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
            exp_annotations:
              summary: "Requests to shard-cache fail too often for the objective of 99.9 %"
              description: "2% of the requests fail."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#errorbudgetburn
  # LatencySLOBurn: 20 % of the requests take longer than 10 ms for an hour
  - interval: 1m
    input_series:
      - series: >-
          shardcache_request_duration_seconds_bucket{job="shard-cache", instance="n1:8081", api="grpc", op="get",
          le="0.01"}
        values: '0+80x90'
      - series: >-
          shardcache_request_duration_seconds_count{job="shard-cache", instance="n1:8081", api="grpc",
          op="get"}
        values: '0+100x90'
      - series: >-
          shardcache_request_duration_seconds_bucket{job="other-shard-cache", instance="n9:8081", api="grpc", op="get",
          le="0.01"}
        values: '0+99x90'
      - series: >-
          shardcache_request_duration_seconds_count{job="other-shard-cache", instance="n9:8081", api="grpc",
          op="get"}
        values: '0+100x90'
    alert_rule_test:
      - alertname: LatencySLOBurn
        eval_time: 1m
        exp_alerts: []
      - alertname: LatencySLOBurn
        eval_time: 80m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
            exp_annotations:
              summary: "Requests to shard-cache are slow too often for the objective of 99 % within 10 ms"
              description: "20% of the requests take longer than 10 ms."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#latencysloburn
  # SheddingSustained: more than 1 % for ten minutes
  - interval: 1m
    input_series:
      - series: 'shardcache_requests_shed_total{job="shard-cache", instance="n1:8081", reason="cpu"}'
        values: '0+5x30'
      - series: 'shardcache_requests_total{job="shard-cache", instance="n1:8081", api="grpc", op="get", code="OK"}'
        values: '0+95x30'
      - series: >-
          shardcache_requests_total{job="shard-cache", instance="n1:8081", api="grpc", op="get",
          code="RESOURCE_EXHAUSTED"}
        values: '0+5x30'
    alert_rule_test:
      - alertname: SheddingSustained
        eval_time: 5m
        exp_alerts: []
      - alertname: SheddingSustained
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 sheds 5% of its requests"
              description: "The load exceeds the node's capacity or its configured limits."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#sheddingsustained
  # HitRatioDrop: the hit ratio is half of that a day ago
  - interval: 1m
    input_series:
      - series: 'shardcache_lookups_total{job="shard-cache", instance="n1:8081", result="hit"}'
        values: '0+80x1470 117600+40x90'
      - series: 'shardcache_lookups_total{job="shard-cache", instance="n1:8081", result="miss"}'
        values: '0+20x1470 29400+60x90'
    alert_rule_test:
      - alertname: HitRatioDrop
        eval_time: 1465m
        exp_alerts: []
      - alertname: HitRatioDrop
        eval_time: 1550m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
            exp_annotations:
              summary: "The hit ratio of shard-cache is 40%, much lower than a day ago"
              description: "The backing store receives the remaining reads."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hitratiodrop
  # HintsBacklogGrowing: the backlog grows for 15 minutes. Does not fire while it shrinks
  - interval: 1m
    input_series:
      - series: 'shardcache_hints_pending{job="shard-cache", instance="n1:8081", peer="n2"}'
        values: '0 0+10x60'
      - series: 'shardcache_hints_pending{job="shard-cache", instance="n1:8081", peer="n3"}'
        values: '600-10x60'
    alert_rule_test:
      - alertname: HintsBacklogGrowing
        eval_time: 10m
        exp_alerts: []
      - alertname: HintsBacklogGrowing
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
              peer: "n2"
            exp_annotations:
              summary: "n1:8081 accumulates hints for n2"
              description: "n2 is offline, or accepts hints more slowly than new ones are created."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hintsbackloggrowing
  # HintsNearExpiry: fires at 80 % of hints.window
  - interval: 1m
    input_series:
      - series: 'shardcache_hints_oldest_age_seconds{job="shard-cache", instance="n1:8081", peer="n2"}'
        values: '0+60x200'
      - series: 'shardcache_hints_window_seconds{job="shard-cache", instance="n1:8081"}'
        values: '10800x200'
    alert_rule_test:
      - alertname: HintsNearExpiry
        eval_time: 140m
        exp_alerts: []
      - alertname: HintsNearExpiry
        eval_time: 150m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
              peer: "n2"
            exp_annotations:
              summary: "Hints on n1:8081 for n2 will expire soon"
              description: >-
                Hints older than hints.window are dropped. Anti-entropy repair must find the missing records.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hintsnearexpiry
  # RepairStale: no slot compared although there are other nodes
  - interval: 1m
    input_series:
      - series: 'shardcache_repair_slots_compared_total{job="shard-cache", instance="n1:8081"}'
        values: '0+10x30 310x90'
      - series: 'shardcache_members{job="shard-cache", instance="n1:8081", state="alive"}'
        values: '3x120'
      - series: 'shardcache_repair_slots_compared_total{job="shard-cache", instance="alone:8081"}'
        values: '0x120'
      - series: 'shardcache_members{job="shard-cache", instance="alone:8081", state="alive"}'
        values: '1x120'
      - series: 'shardcache_ring_owned_ratio{job="shard-cache", instance="n1:8081"}'
        values: '1x120'
      - series: 'shardcache_ring_owned_ratio{job="shard-cache", instance="n2:8081"}'
        values: '1x120'
      - series: 'shardcache_repair_slots_compared_total{job="one-replica", instance="r1:8081"}'
        values: '0x120'
      - series: 'shardcache_members{job="one-replica", instance="r1:8081", state="alive"}'
        values: '2x120'
      - series: 'shardcache_ring_owned_ratio{job="one-replica", instance="r1:8081"}'
        values: '0.5x120'
      - series: 'shardcache_ring_owned_ratio{job="one-replica", instance="r2:8081"}'
        values: '0.5x120'
    alert_rule_test:
      - alertname: RepairStale
        eval_time: 50m
        exp_alerts: []
      - alertname: RepairStale
        eval_time: 110m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 has not compared its slots with another owner for half an hour"
              description: "Until it does, only reads detect differences between copies."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#repairstale
  # MemoryNearLimit: resident memory exceeds max_memory and its overhead
  - interval: 1m
    input_series:
      - series: 'process_resident_memory_bytes{job="shard-cache", instance="n1:8081"}'
        values: '1000000000x10 1250000000x20'
      - series: 'shardcache_memory_limit_bytes{job="shard-cache", instance="n1:8081"}'
        values: '1073741824x30'
    alert_rule_test:
      - alertname: MemoryNearLimit
        eval_time: 9m
        exp_alerts: []
      - alertname: MemoryNearLimit
        eval_time: 25m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 uses more resident memory than max_memory allows"
              description: "The kernel may kill the node if its machine or cgroup runs out of memory."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#memorynearlimit
  # EvictionStorm: more than 1 % of the entries per second
  - interval: 1m
    input_series:
      - series: 'shardcache_evictions_total{job="shard-cache", instance="n1:8081", reason="capacity"}'
        values: '0+12000x30'
      - series: 'shardcache_entries{job="shard-cache", instance="n1:8081"}'
        values: '10000x30'
    alert_rule_test:
      - alertname: EvictionStorm
        eval_time: 5m
        exp_alerts: []
      - alertname: EvictionStorm
        eval_time: 20m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 evicts more than 1 % of its entries per second"
              description: "Entries are evicted within minutes. The cache is too small for its working set."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#evictionstorm
  # LocksOrJobsEvicted: one alert for each kind, but none for cached hashes
  - interval: 1m
    input_series:
      - series: 'shardcache_protected_evictions_total{job="shard-cache", instance="n1:8081", kind="lock"}'
        values: '0x5 1x30'
      - series: 'shardcache_protected_evictions_total{job="shard-cache", instance="n1:8081", kind="list"}'
        values: '0x5 1x30'
      - series: 'shardcache_protected_evictions_total{job="shard-cache", instance="n1:8081", kind="stream"}'
        values: '0x5 1x30'
      - series: 'shardcache_protected_evictions_total{job="shard-cache", instance="n1:8081", kind="other"}'
        values: '0+1000x35'
    alert_rule_test:
      - alertname: LocksOrJobsEvicted
        eval_time: 4m
        exp_alerts: []
      - alertname: LocksOrJobsEvicted
        eval_time: 8m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
              kind: "lock"
            exp_annotations:
              summary: "n1:8081 has evicted a lock"
              description: "Protected entries fill over half of the cache. Locks and jobs can be lost."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#locksorjobsevicted
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
              kind: "list"
            exp_annotations:
              summary: "n1:8081 has evicted a list"
              description: "Protected entries fill over half of the cache. Locks and jobs can be lost."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#locksorjobsevicted
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
              kind: "stream"
            exp_annotations:
              summary: "n1:8081 has evicted a stream"
              description: "Protected entries fill over half of the cache. Locks and jobs can be lost."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#locksorjobsevicted
      - alertname: LocksOrJobsEvicted
        eval_time: 30m
        exp_alerts: []
  # ConfigReloadFailed: the last reload was rejected
  - interval: 1m
    input_series:
      - series: 'shardcache_config_last_reload_successful{job="shard-cache", instance="n1:8081"}'
        values: '1 1 0 0x10'
    alert_rule_test:
      - alertname: ConfigReloadFailed
        eval_time: 3m
        exp_alerts: []
      - alertname: ConfigReloadFailed
        eval_time: 9m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 rejected its new configuration"
              description: "The node keeps using the previous configuration, but will not start with the new one."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#configreloadfailed
  # CertificateExpires: the test clock starts at 0, and two weeks are 1209600 s
  - interval: 1m
    input_series:
      - series: 'shardcache_certificate_expiry_timestamp_seconds{job="shard-cache", instance="n1:8081"}'
        values: '1210800x60'
      - series: 'shardcache_certificate_expiry_timestamp_seconds{job="shard-cache", instance="n2:8081"}'
        values: '0x60'
    alert_rule_test:
      - alertname: CertificateExpires
        eval_time: 15m
        exp_alerts: []
      - alertname: CertificateExpires
        eval_time: 40m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 has a certificate that expires within two weeks"
              description: "After that, clients reject connections to the node."
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#certificateexpires
  # TombstonesFull
  - interval: 1m
    input_series:
      - series: 'shardcache_tombstones_rejected_total{job="shard-cache", instance="n1:8081"}'
        values: '0+50x8'
      - series: 'shardcache_tombstones_rejected_total{job="shard-cache", instance="n2:8081"}'
        values: '0 0 0 50x5'
    alert_rule_test:
      - alertname: TombstonesFull
        eval_time: 2m
        exp_alerts: []
      - alertname: TombstonesFull
        eval_time: 6m
        exp_alerts:
          - exp_labels:
              severity: "page"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 delays deletes and updates, because its tombstones are at their limit"
              description: They fail at their deadline if the node cannot compare its values with other owners.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#tombstonesfull
  # PersistenceFailed
  - interval: 1m
    input_series:
      - series: 'shardcache_persistence_failed{job="shard-cache", instance="n1:8081"}'
        values: '0 0 1x5'
    alert_rule_test:
      - alertname: PersistenceFailed
        eval_time: 2m
        exp_alerts: []
      - alertname: PersistenceFailed
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 cannot write its log"
              description: The node counts towards no write quorum until its disk works again.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#persistencefailed
  # PersistenceUnsynced
  - interval: 1m
    input_series:
      - series: 'shardcache_persistence_unsynced_seconds{job="shard-cache", instance="n1:8081"}'
        values: '1 4 9x5'
    alert_rule_test:
      - alertname: PersistenceUnsynced
        eval_time: 2m
        exp_alerts: []
      - alertname: PersistenceUnsynced
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
            exp_annotations:
              summary: "n1:8081 has changes that were not synced for more than 5 s"
              description: The disk is slow or hangs. Writes on this node wait for it.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#persistenceunsynced
  # StartedEmpty
  - interval: 1m
    input_series:
      - series: 'shardcache_persistence_start{job="shard-cache", instance="n1:8081", memory="new", reason="damaged"}'
        values: '1x70'
      - series: 'shardcache_persistence_start{job="shard-cache", instance="n2:8081", memory="new", reason="first"}'
        values: '1x70'
      - series: 'process_start_time_seconds{job="shard-cache", instance="n1:8081"}'
        values: '0x70'
      - series: 'process_start_time_seconds{job="shard-cache", instance="n2:8081"}'
        values: '0x70'
    alert_rule_test:
      - alertname: StartedEmpty
        eval_time: 65m
        exp_alerts: []
      - alertname: StartedEmpty
        eval_time: 4m
        exp_alerts:
          - exp_labels:
              severity: "ticket"
              job: "shard-cache"
              instance: "n1:8081"
              memory: "new"
              reason: "damaged"
            exp_annotations:
              summary: "n1:8081 could not use its data directory (damaged)"
              description: The node has started empty, and copies its slots from other owners.
              runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#startedempty
