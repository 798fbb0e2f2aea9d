# Generated from deploy/prometheus/rules.yml by scripts/manifests.py --alerts. Do not edit.
# yamllint disable rule:line-length
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: shard-cache
  labels:
    app.kubernetes.io/name: shard-cache
spec:
  groups:
    - name: shardcache-ratios
      rules:
        # The share of requests that took longer than 10 ms.
        - record: job:shardcache_requests_slow:ratio_rate5m
          expr: >-
            1 - sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_bucket{le="0.01"}[5m]))
            / sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_count[5m]))
        - record: job:shardcache_requests_slow:ratio_rate1h
          expr: >-
            1 - sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_bucket{le="0.01"}[1h]))
            / sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_count[1h]))
        - record: job:shardcache_requests_slow:ratio_rate6h
          expr: >-
            1 - sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_bucket{le="0.01"}[6h]))
            / sum by (job, namespace, cluster) (rate(shardcache_request_duration_seconds_count[6h]))
        # The share of requests that failed with a server error. Client errors do not count.
        - record: job:shardcache_requests_failed:ratio_rate5m
          expr: >-
            sum by (job, namespace, cluster) (rate(
            shardcache_requests_total{code=~"UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNAVAILABLE"}[5m]))
            / sum by (job, namespace, cluster) (rate(shardcache_requests_total[5m]))
        - record: job:shardcache_requests_failed:ratio_rate1h
          expr: >-
            sum by (job, namespace, cluster) (rate(
            shardcache_requests_total{code=~"UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNAVAILABLE"}[1h]))
            / sum by (job, namespace, cluster) (rate(shardcache_requests_total[1h]))
        - record: job:shardcache_requests_failed:ratio_rate6h
          expr: >-
            sum by (job, namespace, cluster) (rate(
            shardcache_requests_total{code=~"UNKNOWN|DEADLINE_EXCEEDED|RESOURCE_EXHAUSTED|UNAVAILABLE"}[6h]))
            / sum by (job, namespace, cluster) (rate(shardcache_requests_total[6h]))
        # The hit ratio: the share of reads that found a value.
        - record: job:shardcache_lookups_hit:ratio_rate30m
          expr: >-
            sum by (job, namespace, cluster) (rate(shardcache_lookups_total{result="hit"}[30m]))
            / sum by (job, namespace, cluster) (rate(shardcache_lookups_total[30m]))

    - name: shardcache-membership
      rules:
        # A deleted pod is no longer a scrape target, so `up` has no series for it. The other nodes still report it as
        # down. If all nodes of a cluster are gone, the metrics of the last hour contain their number.
        - alert: NodeDown
          expr: >-
            up{job=~".*shard-cache.*"} == 0
            or (max by (job, namespace, cluster) (shardcache_members{state="down"}) > 0
            or max by (job, namespace, cluster) (last_over_time(shardcache_members{state="alive"}[1h]))
            unless on (job, namespace, cluster) shardcache_build_info)
            unless on (job, namespace, cluster) up{job=~".*shard-cache.*"} == 0
            or absent(last_over_time(shardcache_build_info[1h]))
          for: 1m
          labels: {severity: ticket}
          annotations:
            summary: >-
              {{ if $labels.instance }}{{ $labels.instance }} cannot be scraped{{ else if $labels.job
              }}{{ $labels.job }} has lost {{ $value }} of its nodes{{ else }}No shard-cache node is scraped{{ end }}
            description: >-
              A cluster of three or more nodes tolerates the loss of one node, but not of a second.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#nodedown

        - alert: RestartLoop
          expr: changes(process_start_time_seconds{job=~".*shard-cache.*"}[30m]) > 3
          labels: {severity: page}
          annotations:
            summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes"
            description: After each restart, the node is empty and copies its data from the other owners.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#restartloop

        - alert: MembershipDisagreement
          # Compares the hashes of the membership views within a cluster. If several clusters have the same labels, the
          # cluster id distinguishes them.
          expr: >-
            count by (job, namespace, cluster, cluster_id) (
            count_values by (job, namespace, cluster, cluster_id) ("hash",
            shardcache_membership_view_hash * ignoring (cluster_id) group_right () shardcache_cluster_info)) > 1
          for: 2m
          labels: {severity: page}
          annotations:
            summary: The nodes of {{ $labels.job }} have different views of the membership
            description: A network partition is likely. Requests fail on a side without a quorum.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#membershipdisagreement

        - alert: SlotsLost
          expr: >-
            sum by (job, namespace, cluster) (increase(shardcache_slots_lost_total[15m])) > 0
            or sum by (job, namespace, cluster) (shardcache_slots_lost_waiting) > 0
          labels: {severity: page}
          annotations:
            summary: Slots of {{ $labels.job }} have lost their data
            description: Too many owners lost their memory. Acknowledged writes are lost, and reads return misses.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#slotslost

        - alert: ClockSkew
          expr: abs(shardcache_clock_offset_seconds) > 0.2 or shardcache_clock_refusing == 1
          for: 2m
          labels: {severity: page}
          annotations:
            summary: The clock of {{ $labels.instance }} differs from that of its peers
            description: If the difference exceeds 0.4 s, the node rejects client requests.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#clockskew

    - name: shardcache-requests
      rules:
        - alert: QuorumUnavailable
          expr: >-
            sum by (job, namespace, cluster)
            (rate(shardcache_coordinator_operations_total{outcome="unavailable"}[2m])) > 0
          for: 1m
          labels: {severity: page}
          annotations:
            summary: Operations on {{ $labels.job }} cannot reach a quorum
            description: "{{ $value | humanize }} operations per second fail because a quorum is not available."
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#quorumunavailable

        - alert: ErrorBudgetBurn
          expr: >-
            (job:shardcache_requests_failed:ratio_rate1h > 14.4 * 0.001
            and job:shardcache_requests_failed:ratio_rate5m > 14.4 * 0.001)
            or (job:shardcache_requests_failed:ratio_rate6h > 6 * 0.001
            and job:shardcache_requests_failed:ratio_rate1h > 6 * 0.001)
          for: 2m
          labels: {severity: page}
          annotations:
            summary: Requests to {{ $labels.job }} fail too often for the objective of 99.9 %
            description: "{{ $value | humanizePercentage }} of the requests fail."
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#errorbudgetburn

        - alert: LatencySLOBurn
          expr: >-
            (job:shardcache_requests_slow:ratio_rate1h > 14.4 * 0.01
            and job:shardcache_requests_slow:ratio_rate5m > 14.4 * 0.01)
            or (job:shardcache_requests_slow:ratio_rate6h > 6 * 0.01
            and job:shardcache_requests_slow:ratio_rate1h > 6 * 0.01)
          for: 2m
          labels: {severity: page}
          annotations:
            summary: Requests to {{ $labels.job }} are slow too often for the objective of 99 % within 10 ms
            description: "{{ $value | humanizePercentage }} of the requests take longer than 10 ms."
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#latencysloburn

        - alert: SheddingSustained
          expr: >-
            sum by (job, namespace, cluster, instance) (rate(shardcache_requests_shed_total[5m]))
            / sum by (job, namespace, cluster, instance) (rate(shardcache_requests_total[5m])) > 0.01
          for: 10m
          labels: {severity: page}
          annotations:
            summary: "{{ $labels.instance }} sheds {{ $value | humanizePercentage }} of its requests"
            description: The load exceeds the node's capacity or its configured limits.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#sheddingsustained

        - alert: HitRatioDrop
          expr: >-
            job:shardcache_lookups_hit:ratio_rate30m < 0.8 * job:shardcache_lookups_hit:ratio_rate30m offset 1d
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: "The hit ratio of {{ $labels.job }} is {{ $value | humanizePercentage }}, much lower than a day ago"
            description: The backing store receives the remaining reads.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hitratiodrop

    - name: shardcache-copies
      rules:
        - alert: HintsBacklogGrowing
          expr: >-
            sum by (job, namespace, cluster, instance, peer) (shardcache_hints_pending) > 0
            and sum by (job, namespace, cluster, instance, peer) (delta(shardcache_hints_pending[15m])) > 0
          for: 15m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} accumulates hints for {{ $labels.peer }}"
            description: "{{ $labels.peer }} is offline, or accepts hints more slowly than new ones are created."
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hintsbackloggrowing

        - alert: HintsNearExpiry
          expr: >-
            shardcache_hints_oldest_age_seconds
            > on (job, namespace, cluster, instance) group_left () 0.8 * shardcache_hints_window_seconds
          labels: {severity: ticket}
          annotations:
            summary: "Hints on {{ $labels.instance }} for {{ $labels.peer }} will expire soon"
            description: Hints older than hints.window are dropped. Anti-entropy repair must find the missing records.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#hintsnearexpiry

        # The shares of all nodes add up to the number of replicas. With one replica, there is nothing to compare.
        - alert: RepairStale
          expr: >-
            increase(shardcache_repair_slots_compared_total[30m]) == 0
            and on (job, namespace, cluster, instance) shardcache_members{state="alive"} > 1
            unless on (job, namespace, cluster) sum by (job, namespace, cluster) (shardcache_ring_owned_ratio) < 1.5
          for: 30m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} has not compared its slots with another owner for half an hour"
            description: Until it does, only reads detect differences between copies.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#repairstale

        - alert: TombstonesFull
          expr: increase(shardcache_tombstones_rejected_total[2m]) > 0
          for: 3m
          labels: {severity: page}
          annotations:
            summary: "{{ $labels.instance }} delays deletes and updates, because its tombstones are at their limit"
            description: They fail at their deadline if the node cannot compare its values with other owners.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#tombstonesfull

    - name: shardcache-resources
      rules:
        - alert: MemoryNearLimit
          expr: >-
            process_resident_memory_bytes{job=~".*shard-cache.*"}
            > on (job, namespace, cluster, instance) 1.05 * shardcache_memory_limit_bytes + 64 * 1024 * 1024
          for: 10m
          labels: {severity: page}
          annotations:
            summary: "{{ $labels.instance }} uses more resident memory than max_memory allows"
            description: The kernel may kill the node if its machine or cgroup runs out of memory.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#memorynearlimit

        - alert: EvictionStorm
          expr: >-
            sum by (job, namespace, cluster, instance) (rate(shardcache_evictions_total[5m]))
            > 0.01 * sum by (job, namespace, cluster, instance) (shardcache_entries)
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} evicts more than 1 % of its entries per second"
            description: Entries are evicted within minutes. The cache is too small for its working set.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#evictionstorm

        - alert: LocksOrJobsEvicted
          expr: >-
            sum by (job, namespace, cluster, instance, kind)
            (increase(shardcache_protected_evictions_total{kind=~"lock|list|stream"}[15m])) > 0
          labels: {severity: page}
          annotations:
            summary: "{{ $labels.instance }} has evicted a {{ $labels.kind }}"
            description: Protected entries fill over half of the cache. Locks and jobs can be lost.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#locksorjobsevicted

        - alert: ConfigReloadFailed
          expr: shardcache_config_last_reload_successful == 0
          for: 5m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} rejected its new configuration"
            description: The node keeps using the previous configuration, but will not start with the new one.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#configreloadfailed

        - alert: CertificateExpires
          expr: >-
            shardcache_certificate_expiry_timestamp_seconds > 0
            and shardcache_certificate_expiry_timestamp_seconds < time() + 14 * 24 * 3600
          for: 10m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} has a certificate that expires within two weeks"
            description: After that, clients reject connections to the node.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#certificateexpires

    - name: shardcache-persistence
      rules:
        - alert: PersistenceFailed
          expr: shardcache_persistence_failed == 1
          for: 1m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} cannot write its log"
            description: The node counts towards no write quorum until its disk works again.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#persistencefailed

        - alert: PersistenceUnsynced
          expr: shardcache_persistence_unsynced_seconds > 5
          for: 1m
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} has changes that were not synced for more than 5 s"
            description: The disk is slow or hangs. Writes on this node wait for it.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#persistenceunsynced

        - alert: StartedEmpty
          expr: >-
            shardcache_persistence_start{memory="new", reason!="first"} == 1
            and on (job, namespace, cluster, instance) time() - process_start_time_seconds < 3600
          labels: {severity: ticket}
          annotations:
            summary: "{{ $labels.instance }} could not use its data directory ({{ $labels.reason }})"
            description: The node has started empty, and copies its slots from other owners.
            runbook_url: https://github.com/your-org/shard-cache/blob/main/docs/runbooks.md#startedempty
