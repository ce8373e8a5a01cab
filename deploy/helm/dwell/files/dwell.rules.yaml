# The default alerts for Dwell, on symptoms. See docs/operations/monitoring.md for the scrape configuration and
# docs/operations/runbooks.md for the runbooks. `make -C deploy test` tests the rules.
#
# All nodes of a cluster must share the `job` label, and the `cluster` label if Prometheus monitors several clusters.
# Only queries on `up` depend on the job names `dwell` and `dwell-outbox`, because nothing else identifies a process
# that is down.
groups:
  - name: dwell-work
    rules:
      # The server decides what is too long, from each queue's `stalled_after`. Followers may lag, so they are ignored.
      # The leader is not selected instead, because a node does not report its role in every namespace.
      # Partitions, such as `shop#3`, alert once under the name of their namespace. `group` keeps their series apart until then.
      - alert: DwellWorkStalled
        expr: |
          max by (job, cluster, namespace, queue) (
            label_replace(
              label_join(
                dwell_queue_status{status="stalled"}
                unless on (job, cluster, instance, namespace) dwell_namespace_is_leader == 0,
                "group", "", "namespace"
              ),
              "namespace", "$1", "group", "(.*)#.*"
            )
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Due work in Dwell queue {{ $labels.namespace }}/{{ $labels.queue }} is not getting done
          description: >-
            A due message has waited, run or been retried for longer than the queue's `stalled_after` allows.
          runbook_url: docs/operations/runbooks.md#dwellworkstalled

      # One failed attempt can make a quiet queue failing for 5 minutes.
      - alert: DwellWorkFailing
        expr: |
          max by (job, cluster, namespace, queue) (
            label_replace(
              label_join(
                dwell_queue_status{status="failing"}
                unless on (job, cluster, instance, namespace) dwell_namespace_is_leader == 0,
                "group", "", "namespace"
              ),
              "namespace", "$1", "group", "(.*)#.*"
            )
          )
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Work in Dwell queue {{ $labels.namespace }}/{{ $labels.queue }} is failing
          description: >-
            The queue has failed, dead-lettered, dropped or unroutable messages, many of its attempts fail, or its push
            or a schedule has stopped.
          runbook_url: docs/operations/runbooks.md#dwellworkfailing

      # Alert on a single failed firing, because a schedule may fire only once a day.
      - alert: DwellScheduleFailing
        expr: |
          max by (job, cluster) (dwell_schedules_forbidden) > 0
          or sum by (job, cluster) (
            increase(dwell_schedule_firings_total{outcome=~"duplicate|unroutable|rejected"}[15m])
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A Dwell schedule is not publishing its messages
          description: A schedule is suspended, or has fired without storing a message in the last 15 minutes.
          runbook_url: docs/operations/runbooks.md#dwellschedulefailing

      - alert: DwellMessagesNotStored
        expr: |
          sum by (job, cluster, outcome) (
            increase(dwell_publish_messages_total{outcome=~"unroutable|rejected"}[5m])
          ) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Messages published to Dwell match no queue, or a full one
          description: >-
            {{ $value | humanize }} messages published in the last five minutes were {{ $labels.outcome }}.
          runbook_url: docs/operations/runbooks.md#dwellmessagesnotstored

  - name: dwell-recorded
    rules:
      - record: cluster:dwell_release_lateness_seconds:p99
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, le) (rate(dwell_release_lateness_seconds_bucket[5m])))

  - name: dwell-cluster
    rules:
      # A node that is cut off reports the cluster as unavailable, so all nodes must agree. A leader whose disk hangs can
      # stay in contact with its peers, but commits nothing.
      - alert: DwellUnavailable
        expr: |
          count by (job, cluster) (
            absent(up{job="dwell"})
            or max by (job, cluster) (up{job="dwell"}) == 0
            or min by (job, cluster) (dwell_cluster_health) == 2
            or dwell_cluster_leaderless > 0
            or (
              dwell_raft_last_log_index > dwell_raft_committed_index
              and changes(dwell_raft_committed_index[2m]) == 0
              and dwell_raft_is_leader == 1
            )
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell is unavailable
          description: >-
            The cluster or a namespace has no working leader, or Prometheus scrapes no node. Messages cannot be
            published, delivered or released.
          runbook_url: docs/operations/runbooks.md#dwellunavailable

      # Lag is measured in time, because nodes are scraped at different moments. Only the leader calls its peers
      # continuously, and only it notices a node that is no longer a scrape target.
      - alert: DwellRedundancyLost
        expr: |
          count by (job, cluster, instance) (
            up{job="dwell"} == 0
            or dwell_raft_leader_id == 0
            or dwell_catalog_current == 0
            or dwell_recovering == 1
            or dwell_replicas_degraded{state="recovering"} > 0
            or dwell_replicas_stalled > 0
            or dwell_raft_applied_index
              < on (job, cluster) group_left () max by (job, cluster) (dwell_raft_committed_index offset 1m)
            or (dwell_log_write_queue > 8 and rate(dwell_log_fsync_seconds_count[2m]) == 0)
            or (
              dwell_peer_reachable == 0
              and increase(dwell_peer_failures_total[2m]) > 0
              and on (job, cluster, instance) dwell_raft_is_leader == 1
            )
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not replicating
          description: >-
            For five minutes, the node has been down, cut off, recovering or behind, or has led without reaching a peer.
            Another failure may stop the cluster.
          runbook_url: docs/operations/runbooks.md#dwellredundancylost

      - alert: DwellDataDamaged
        expr: |
          count by (job, cluster, instance) (
            dwell_corruption_total > 0
            or dwell_replicas_diverged > 0
            or dwell_replicas_degraded{state="offline"} > 0
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} has a corrupt, diverged or offline replica
          description: >-
            The node's /readyz and its log name the fault. Do not stop another node.
          runbook_url: docs/operations/runbooks.md#dwelldatadamaged

      - alert: DwellWatermarkNear
        expr: |
          (dwell_disk_free_bytes < dwell_disk_reserve_bytes + 2 * (dwell_disk_free_watermark_bytes > 0))
          or (process_resident_memory_bytes > 0.9 * (dwell_memory_watermark_bytes > 0))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is running low on disk space or memory
          description: >-
            Free disk space or resident memory is at {{ $value | humanize1024 }}B, close to the watermark at which
            publishes are rejected.
          runbook_url: docs/operations/runbooks.md#dwellwatermarknear

      - alert: DwellPublishesRefused
        expr: |
          count by (job, cluster, watermark) (
            increase(dwell_publishes_refused_total[5m]) > 0
            or dwell_watermark_reached{watermark=~"memory|disk"} == 1
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell has reached its {{ $labels.watermark }} watermark
          description: >-
            Publishes were rejected in the last five minutes, or a node is so low on disk space or memory that it
            rejects them for the namespaces that depend on it.
          runbook_url: docs/operations/runbooks.md#dwellpublishesrefused

      - alert: DwellReleasesLate
        expr: cluster:dwell_release_lateness_seconds:p99 > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell is releasing delayed messages late
          description: The p99 delay between a message's due time and its release is {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbooks.md#dwellreleaseslate

      # A jump keeps the alert firing for one hour.
      - alert: DwellClusterTimeWrong
        expr: |
          count by (job, cluster) (
            ((abs(dwell_clock_error_seconds) > 1 or dwell_clock_holdover == 1) and dwell_raft_is_leader == 1)
            or (abs(dwell_clock_jump_seconds) > 3600 unless abs(dwell_clock_jump_seconds offset 1h) > 3600)
          )
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell cluster time may be wrong
          description: >-
            Cluster time is over a second away from the nodes' clocks, has jumped by over an hour, or no majority of the
            clocks agrees. Schedules and delayed messages may be early or late.
          runbook_url: docs/operations/runbooks.md#dwellclustertimewrong

      - alert: DwellCertificateExpires
        expr: dwell_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A Dwell TLS certificate for {{ $labels.port }} expires soon
          description: >-
            The certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. After that, new
            connections will fail.
          runbook_url: docs/operations/runbooks.md#dwellcertificateexpires

  - name: dwell-data-protection
    rules:
      - alert: DwellArchiveIncomplete
        expr: |
          count by (job, cluster) (
            dwell_archive_lag_seconds > 60
            or increase(dwell_archive_gaps_total[1h]) > 0
            or (
              sum by (job, cluster) (increase(dwell_archive_errors_total[15m])) > 0
              and sum by (job, cluster) (increase(dwell_archive_errors_total[15m] offset 15m)) > 0
              and sum by (job, cluster) (increase(dwell_archive_errors_total[15m] offset 30m)) > 0
            )
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Dwell's archive is incomplete
          description: >-
            The archive is over a minute behind, has a new gap, or has kept failing for half an hour. A restore may lose
            messages.
          runbook_url: docs/operations/runbooks.md#dwellarchiveincomplete

      # The second term covers the namespaces that are beyond the limit for series of their own.
      - alert: DwellNamespacePaused
        expr: |
          max by (job, cluster, namespace) (dwell_namespace_paused) == 1
          or (max by (job, cluster) (dwell_node_paused) > 0 unless on (job, cluster) dwell_namespace_paused == 1)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell namespace {{ $labels.namespace }} is paused
          description: >-
            The namespace was restored, and delivers nothing until it is resumed.
          runbook_url: docs/operations/runbooks.md#dwellnamespacepaused

      - alert: DwellErasureOverdue
        expr: dwell_erasure_age_seconds > dwell_erasure_interval_seconds
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is late in erasing deleted data
          description: Its files may hold messages that were deleted {{ $value | humanizeDuration }} ago.
          runbook_url: docs/operations/runbooks.md#dwellerasureoverdue

  - name: dwell-integrations
    rules:
      # A relay that is down or cannot reach PostgreSQL does not know the lag. Only Dwell notices one that is no
      # longer scraped. The last term covers rows that a new relay sets aside before its first scrape.
      - alert: DwellOutboxFailing
        expr: |
          count by (job, cluster) (
            (dwell_outbox_lag_seconds > 60 and dwell_outbox_active == 1)
            or max by (job, cluster) (dwell_outbox_active) == 0
            or max by (job, cluster) (up{job="dwell-outbox"}) == 0
            or dwell_node_outboxes_absent > 0
            or increase(dwell_outbox_rows_total{outcome="failed"}[1h]) > 0
            or (dwell_outbox_rows_total{outcome="failed"} > 0 unless dwell_outbox_rows_total offset 1h)
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Rows in Dwell's outbox are not being applied
          description: >-
            No relay is working, rows wait for more than a minute, or rows were set aside in the last hour.
          runbook_url: docs/operations/runbooks.md#dwelloutboxfailing
