# Alerting rules for Dwell. See docs/operations/monitoring.md for the scrape configuration and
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
      - alert: DwellWorkStalled
        expr: |
          max by (job, cluster, namespace, queue) (
            dwell_queue_status{status="stalled"}
            unless on (job, cluster, instance, namespace) dwell_namespace_is_leader == 0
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
            dwell_queue_status{status="failing"}
            unless on (job, cluster, instance, namespace) dwell_namespace_is_leader == 0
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
      - record: cluster:dwell_voters_healthy:count
        expr: |
          count by (job, cluster) (
            up{job="dwell"} == 1 unless on (job, cluster, instance) dwell_recovering == 1
          )
          or 0 * count by (job, cluster) (up{job="dwell"})
      - record: cluster:dwell_raft_term:max
        expr: max by (job, cluster) (dwell_raft_term)
      - record: cluster:dwell_release_lateness_seconds:p99
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, le) (rate(dwell_release_lateness_seconds_bucket[5m])))

  - name: dwell-nodes
    rules:
      - alert: DwellNotScraped
        expr: absent(up{job="dwell"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus is not scraping Dwell
          description: No target has the job name `dwell`, so the cluster is not monitored.
          runbook_url: docs/operations/runbooks.md#dwellnotscraped

      - alert: DwellNodeDown
        expr: up{job="dwell"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is down
          description: Scrapes of the node have failed for one minute. Fault tolerance is reduced.
          runbook_url: docs/operations/runbooks.md#dwellnodedown

      - alert: DwellNodeRestarts
        expr: resets(dwell_log_fsync_seconds_count[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is restarting repeatedly
          description: The node restarted {{ $value }} times in the last 30 minutes. Check its log for the cause.
          runbook_url: docs/operations/runbooks.md#dwellnoderestarts

      # These conditions also make `/readyz` fail.
      - alert: DwellNodeNotReady
        expr: |
          dwell_raft_leader_id == 0
          or dwell_raft_committed_index - dwell_raft_applied_index > 1000
          or dwell_recovering == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not ready
          description: >-
            For five minutes, the node has had no leader, had over 1000 unapplied entries, or been recovering from
            corruption.
          runbook_url: docs/operations/runbooks.md#dwellnodenotready

      # Only the `default` namespace has a replica on every node.
      - alert: DwellStateMachineUnresponsive
        expr: |
          up{job="dwell"} == 1
          unless on (job, cluster, instance) dwell_queue_consumers{namespace="default"}
          and on (job, cluster) dwell_queue_consumers{namespace="default"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not exporting queue metrics
          description: >-
            Other nodes report queues. This node is still catching up, or its state machine does not respond within 2 s.
          runbook_url: docs/operations/runbooks.md#dwellstatemachineunresponsive

      - alert: DwellCorruptionFound
        expr: dwell_corruption_total > 0
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} detected corrupt files
          description: >-
            The node found corruption in its {{ $labels.where }}. A replica that has to recover from its peers cannot
            vote until it has caught up.
          runbook_url: docs/operations/runbooks.md#dwellcorruptionfound

      - alert: DwellReplicaOffline
        expr: dwell_replicas_degraded{state="offline"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} cannot start {{ $value }} of its replicas
          description: The node's /readyz names each namespace, the fault and the remedy.
          runbook_url: docs/operations/runbooks.md#dwellreplicaoffline

      - alert: DwellRecoveringTooLong
        expr: dwell_recovering == 1 or dwell_replicas_degraded{state="recovering"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has been recovering for 30 minutes
          description: A recovering replica cannot vote until it has caught up. Fault tolerance is reduced.
          runbook_url: docs/operations/runbooks.md#dwellrecoveringtoolong

      - alert: DwellScrubFoundProblem
        expr: increase(dwell_scrubs_total{outcome!="clean"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: The scrubber found a problem on Dwell node {{ $labels.instance }}
          description: A scrub ended with the outcome {{ $labels.outcome }}. The disk may be failing.
          runbook_url: docs/operations/runbooks.md#dwellscrubfoundproblem

      - alert: DwellScrubStalled
        expr: max_over_time(dwell_scrub_bytes_total[7d]) == min_over_time(dwell_scrub_bytes_total[7d])
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not being scrubbed
          description: The scrubber has verified nothing for a week, or since the node was added.
          runbook_url: docs/operations/runbooks.md#dwellscrubstalled

      - alert: DwellPeerDataCorrupted
        expr: increase(dwell_peer_checksum_failures_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} received corrupt data from a peer
          description: The data was discarded and sent again. The network between the nodes is faulty.
          runbook_url: docs/operations/runbooks.md#dwellpeerdatacorrupted

      # A rolling upgrade should finish within hours.
      - alert: DwellVersionsDiffer
        expr: count by (job, cluster) (count by (job, cluster, version, command_format) (dwell_build_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: Dwell nodes are running different versions
          description: The cluster has run {{ $value }} different versions for six hours. An upgrade may be incomplete.
          runbook_url: docs/operations/runbooks.md#dwellversionsdiffer

  - name: dwell-raft
    rules:
      - alert: DwellMajorityLost
        expr: cluster:dwell_voters_healthy:count <= count by (job, cluster) (up{job="dwell"}) / 2
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The Dwell cluster has lost quorum
          description: Only {{ $value }} of the nodes are up and able to vote. Electing a leader requires a majority.
          runbook_url: docs/operations/runbooks.md#dwellmajoritylost

      - alert: DwellNoLeader
        expr: max by (job, cluster) (dwell_raft_is_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Dwell has no leader
          description: The cluster has had no leader for 30 s. Messages cannot be published, delivered or released.
          runbook_url: docs/operations/runbooks.md#dwellnoleader

      # The cluster leader exports this metric, so the alert fires even if all replicas of a namespace are down.
      - alert: DwellNamespaceNoLeader
        expr: max by (job, cluster) (dwell_cluster_leaderless) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Some Dwell namespaces have no leader
          description: "{{ $value }} namespaces have no leader and cannot accept, deliver or release messages."
          runbook_url: docs/operations/runbooks.md#dwellnamespacenoleader

      # A leader that has lost its quorum still reports itself as the leader, but cannot commit writes.
      - alert: DwellLeaderIsolated
        expr: |
          count by (job, cluster, instance) (
            dwell_peer_reachable == 0 and increase(dwell_peer_failures_total[2m]) > 0
          ) * 2
          > count by (job, cluster, instance) (dwell_peer_reachable)
          and on (job, cluster, instance) dwell_raft_is_leader == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Dwell leader {{ $labels.instance }} cannot reach a quorum
          description: Calls to most of its peers are failing, so the leader cannot commit writes or release messages.
          runbook_url: docs/operations/runbooks.md#dwellleaderisolated

      - alert: DwellTwoLeaders
        expr: sum by (job, cluster) (dwell_raft_is_leader) > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} Dwell nodes claim to be the leader"
          description: >-
            Only the leader with the highest term can have a quorum. The others are isolated and cannot commit writes.
          runbook_url: docs/operations/runbooks.md#dwelltwoleaders

      - alert: DwellCommitsStall
        expr: |
          dwell_raft_last_log_index > dwell_raft_committed_index
          and changes(dwell_raft_committed_index[2m]) == 0
          and on (job, cluster, instance) dwell_raft_is_leader == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell leader {{ $labels.instance }} has stopped committing
          description: The leader has uncommitted entries, and its commit index has not advanced for two minutes.
          runbook_url: docs/operations/runbooks.md#dwellcommitsstall

      - alert: DwellLeaderChanges
        expr: cluster:dwell_raft_term:max - min_over_time(cluster:dwell_raft_term:max[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: Dwell is holding frequent leader elections
          description: >-
            The Raft term increased by {{ $value }} in the last 15 minutes. Each election pauses confirms and releases.
          runbook_url: docs/operations/runbooks.md#dwellleaderchanges

      # Measure lag in time rather than in entries, because nodes are scraped at different moments.
      - alert: DwellFollowerLags
        expr: |
          dwell_raft_applied_index
          < on (job, cluster) group_left () max by (job, cluster) (dwell_raft_committed_index offset 1m)
          unless on (job, cluster, instance) dwell_recovering == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is lagging
          description: The node has been more than a minute behind the committed log for five minutes.
          runbook_url: docs/operations/runbooks.md#dwellfollowerlags

      - alert: DwellReplicaDiverged
        expr: dwell_replicas_diverged > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} has a diverged replica
          description: The leader lacks entries that are committed on this node, which may hold the only copy of confirmed messages.
          runbook_url: docs/operations/runbooks.md#dwellreplicadiverged

      - alert: DwellReplicaStalled
        expr: dwell_replicas_stalled > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has a stalled replica
          description: A replica is behind its leader and has applied nothing for five minutes.
          runbook_url: docs/operations/runbooks.md#dwellreplicastalled

      - alert: DwellCatalogStale
        expr: dwell_catalog_current == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} receives no changes to users and namespaces
          description: The node is out of contact with the leader of `default`, so it may honor revoked access.
          runbook_url: docs/operations/runbooks.md#dwellcatalogstale

      # Only the leader calls its peers continuously, so a follower's view may be stale.
      - alert: DwellPeerUnreachable
        expr: |
          dwell_peer_reachable == 0
          and increase(dwell_peer_failures_total[2m]) > 0
          and on (job, cluster, instance) dwell_raft_is_leader == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Dwell leader {{ $labels.instance }} cannot reach {{ $labels.peer }}
          description: Calls to the peer are failing, so it receives no log entries. Fault tolerance is reduced.
          runbook_url: docs/operations/runbooks.md#dwellpeerunreachable

  - name: dwell-log
    rules:
      - alert: DwellLogSyncSlow
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(dwell_log_fsync_seconds_bucket[5m]))) > 0.025
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has high fsync latency
          description: >-
            The p99 latency of log writes is {{ $value | humanizeDuration }}. It should stay below a tenth of the
            election timeout.
          runbook_url: docs/operations/runbooks.md#dwelllogsyncslow

      # An idle node can keep about five non-urgent requests queued.
      - alert: DwellLogStalls
        expr: dwell_log_write_queue > 8 and rate(dwell_log_fsync_seconds_count[2m]) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} cannot write its log
          description: >-
            {{ $value }} requests are queued, and no log write has completed for two minutes. The disk is not
            responding.
          runbook_url: docs/operations/runbooks.md#dwelllogstalls

      - alert: DwellLogQueueFills
        expr: min_over_time(dwell_log_write_queue[5m]) > 8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Log writes are backing up on Dwell node {{ $labels.instance }}
          description: The log write queue has not drained for ten minutes and holds at least {{ $value }} requests.
          runbook_url: docs/operations/runbooks.md#dwelllogqueuefills

      - alert: DwellSnapshotOverdue
        expr: dwell_raft_applied_index - dwell_raft_snapshot_index > 150000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is overdue for a snapshot
          description: >-
            {{ $value }} entries have been applied since the last snapshot, over three times the default
            snapshot_log_entries. The log keeps growing.
          runbook_url: docs/operations/runbooks.md#dwellsnapshotoverdue

      # Up to 500,000 entries are kept behind a large snapshot.
      - alert: DwellLogNotPurged
        expr: dwell_raft_snapshot_index - dwell_raft_purged_index > 600000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not purging its log
          description: The log still holds {{ $value }} entries that are covered by a snapshot.
          runbook_url: docs/operations/runbooks.md#dwelllognotpurged

      # The threshold is two thirds of the buffer. The buffer holds 48 MiB if `state_memory_bytes` is at least 256 MiB,
      # and defaults to 3/128 of the memory limit if that is below 2 GiB. Idle nodes are excluded because they do not
      # flush the buffer.
      - alert: DwellStateDiskSlow
        expr: |
          (
            min_over_time(dwell_state_unwritten_bytes[2m]) > 32 * 1024 * 1024
            or min_over_time(dwell_state_unwritten_bytes[2m]) > dwell_memory_limit_bytes / 64
          )
          and rate(dwell_apply_entries_count[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: State writes are backing up on Dwell node {{ $labels.instance }}
          description: >-
            {{ $value | humanize1024 }}B of state is waiting to be written to RocksDB. The node pauses applying entries
            when the buffer (at most 48 MiB) is full.
          runbook_url: docs/operations/runbooks.md#dwellstatediskslow

      - alert: DwellCompactionBehind
        expr: avg_over_time(dwell_state_compaction_pressure[5m]) > 0.75
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Compaction on Dwell node {{ $labels.instance }} cannot keep up with writes
          description: Compaction pressure averages {{ $value | humanizePercentage }}, so publishes are throttled.
          runbook_url: docs/operations/runbooks.md#dwellcompactionbehind

      - alert: DwellWatermarkReached
        expr: dwell_watermark_reached{watermark=~"memory|disk"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} has reached its {{ $labels.watermark }} watermark
          description: Namespaces that have no majority without this node reject publishes until it frees resources.
          runbook_url: docs/operations/runbooks.md#dwellwatermarkreached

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
        expr: sum by (job, cluster, watermark) (increase(dwell_publishes_refused_total[5m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell is rejecting publishes at the {{ $labels.watermark }} watermark
          description: "{{ $value | humanize }} publish calls were rejected in the last five minutes."
          runbook_url: docs/operations/runbooks.md#dwellpublishesrefused

      - alert: DwellForeignNode
        expr: increase(dwell_peer_identity_refusals_total[5m]) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is rejecting calls from an unrecognized peer
          description: >-
            In the last five minutes, {{ $value | humanize }} calls came from a node that belongs to another cluster or
            has lost its data. The log identifies the caller.
          runbook_url: docs/operations/runbooks.md#dwellforeignnode

  - name: dwell-delays
    rules:
      - alert: DwellReleasesLate
        expr: cluster:dwell_release_lateness_seconds:p99 > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell is releasing delayed messages late
          description: The p99 delay between a message's due time and its release is {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbooks.md#dwellreleaseslate

      - alert: DwellReleasesVeryLate
        expr: cluster:dwell_release_lateness_seconds:p99 > 30
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Dwell is releasing delayed messages over 30 s late
          description: The p99 delay between a message's due time and its release is {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbooks.md#dwellreleasesverylate

      - alert: DwellClockOutlier
        expr: |
          max by (job, cluster, node) (dwell_clock_outlier and on (job, cluster, instance) dwell_raft_is_leader == 1) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The clock on Dwell node {{ $labels.node }} is out of sync
          description: The node's wall clock disagrees with the majority and is excluded from cluster time.
          runbook_url: docs/operations/runbooks.md#dwellclockoutlier

      - alert: DwellClocksDisagree
        expr: |
          max by (job, cluster) (dwell_clock_holdover and on (job, cluster, instance) dwell_raft_is_leader == 1) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The clocks of the Dwell nodes disagree
          description: >-
            No majority of the wall clocks agrees, so cluster time relies on the leader's monotonic clock (holdover).
            If they have not agreed since a cluster-wide reboot, writes are rejected.
          runbook_url: docs/operations/runbooks.md#dwellclocksdisagree

      - alert: DwellClusterTimeSkewed
        expr: |
          max by (job, cluster) (
            abs(dwell_clock_error_seconds) and on (job, cluster, instance) dwell_raft_is_leader == 1
          ) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell cluster time differs from the nodes' wall clocks
          description: >-
            Cluster time is off by {{ $value | humanizeDuration }}, so schedules and messages with an absolute due time
            are early or late by that amount. The error shrinks by at most 1.8 s per minute.
          runbook_url: docs/operations/runbooks.md#dwellclustertimeskewed

      - alert: DwellClusterTimeJumped
        # The alert fires for one hour after the jump.
        expr: |
          max by (job, cluster) (
            abs(dwell_clock_jump_seconds) > 3600 unless abs(dwell_clock_jump_seconds offset 1h) > 3600
          )
        labels:
          severity: warning
        annotations:
          summary: Dwell cluster time jumped
          description: >-
            Cluster time jumped by {{ $value | humanizeDuration }} after a full outage or a manual change. If this is
            unexpected, a clock is wrong and messages may have been released early.
          runbook_url: docs/operations/runbooks.md#dwellclustertimejumped

      - alert: DwellProposalQueueFills
        expr: min_over_time(dwell_proposal_queue[2m]) > 2048
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell leader {{ $labels.instance }} is saturated
          description: >-
            At least {{ $value }} commands are waiting to be added to the log. At 4096, the leader applies backpressure
            to clients.
          runbook_url: docs/operations/runbooks.md#dwellproposalqueuefills

  - name: dwell-data-protection
    rules:
      - alert: DwellArchiveLags
        expr: max by (job, cluster) (dwell_archive_lag_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Dwell's archive is falling behind
          description: A restore would lose the last {{ $value | humanizeDuration }}.
          runbook_url: docs/operations/runbooks.md#dwellarchivelags

      - alert: DwellArchiveGap
        expr: sum by (job, cluster) (increase(dwell_archive_gaps_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: Dwell's archive has a gap
          description: Log entries are missing from the archive, so some moments cannot be restored.
          runbook_url: docs/operations/runbooks.md#dwellarchivegap

      - alert: DwellArchiveErrors
        expr: sum by (job, cluster) (increase(dwell_archive_errors_total[15m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Requests to Dwell's archive keep failing
          description: In the last 15 minutes, {{ $value | humanize }} operations failed.
          runbook_url: docs/operations/runbooks.md#dwellarchiveerrors

      - alert: DwellNamespacePaused
        expr: max by (job, cluster, namespace) (dwell_namespace_paused) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell namespace {{ $labels.namespace }} is paused
          description: The namespace was restored, and delivers nothing until it is resumed.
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

  - name: dwell-tls
    rules:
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

      - alert: DwellCertificateNotReloaded
        expr: |
          sum without (outcome) (increase(dwell_tls_reloads_total{outcome="failed"}[15m])) > 0
          and sum without (outcome) (increase(dwell_tls_reloads_total{outcome="done"}[5m])) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell failed to reload its TLS certificate for {{ $labels.port }}
          description: >-
            The updated files on {{ $labels.instance }} could not be loaded. The previous certificate remains in use.
          runbook_url: docs/operations/runbooks.md#dwellcertificatenotreloaded

      - alert: DwellTokenKeysNotReloaded
        expr: |
          sum without (outcome) (increase(dwell_token_key_reloads_total{outcome="failed"}[15m])) > 0
          and sum without (outcome) (increase(dwell_token_key_reloads_total{outcome="done"}[5m])) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} failed to reload its JWKS file
          description: The previous keys remain in use, so tokens signed with new keys are rejected.
          runbook_url: docs/operations/runbooks.md#dwelltokenkeysnotreloaded

      # Detects an outdated password or password guessing. Sum across nodes, because clients move between them.
      - alert: DwellLoginsRefused
        expr: sum by (job, cluster) (rate(dwell_authentications_total{outcome="refused"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell has a high rate of authentication failures
          description: "{{ $value | humanize }} calls per second are failing authentication."
          runbook_url: docs/operations/runbooks.md#dwellloginsrefused

      # The threshold for client ports is higher, because stray connections are expected there.
      - alert: DwellHandshakesFail
        expr: |
          increase(dwell_tls_handshake_failures_total{port="peers"}[10m]) > 5
          or increase(dwell_tls_handshake_failures_total{port!="peers"}[10m]) > 100
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: TLS handshakes are failing on Dwell node {{ $labels.instance }}
          description: >-
            {{ $value | humanize }} handshakes failed on the {{ $labels.port }} port in the last ten minutes.
          runbook_url: docs/operations/runbooks.md#dwellhandshakesfail

  - name: dwell-integrations
    rules:
      - alert: DwellScalerFails
        expr: |
          sum by (job, cluster) (increase(dwell_scaler_requests_total{outcome=~"failed|refused"}[10m]))
          > sum by (job, cluster) (increase(dwell_scaler_requests_total{outcome="answered"}[10m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Most KEDA scaler requests to Dwell are failing
          description: "{{ $value | humanize }} scaler requests were rejected or failed in the last ten minutes."
          runbook_url: docs/operations/runbooks.md#dwellscalerfails

      - alert: DwellTracesLost
        expr: sum without (outcome) (increase(dwell_trace_spans_total{outcome=~"failed|dropped"}[15m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is losing trace spans
          description: "{{ $value | humanize }} spans did not reach the collector in the last 15 minutes."
          runbook_url: docs/operations/runbooks.md#dwelltraceslost

      # A relay that is down or cannot reach PostgreSQL does not know the lag. Only Dwell notices one that is no
      # longer scraped.
      - alert: DwellOutboxStalled
        expr: |
          max by (job, cluster) (dwell_outbox_lag_seconds and dwell_outbox_active == 1) > 60
          or max by (job, cluster) (dwell_outbox_active) == 0
          or max by (job, cluster) (up{job="dwell-outbox"}) == 0
          or max by (job, cluster) (dwell_node_outboxes_absent) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Dwell's outbox is stalled
          description: No relay is working, or rows wait for more than a minute.
          runbook_url: docs/operations/runbooks.md#dwelloutboxstalled

      # The second term covers rows that a new relay sets aside before its first scrape.
      - alert: DwellOutboxRowsFailed
        expr: |
          sum by (job, cluster) (
            increase(dwell_outbox_rows_total{outcome="failed"}[1h]) > 0
            or (dwell_outbox_rows_total{outcome="failed"} unless dwell_outbox_rows_total offset 1h)
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: Dwell's outbox has set rows aside
          description: In the last hour, {{ $value | humanize }} rows could not be applied.
          runbook_url: docs/operations/runbooks.md#dwelloutboxrowsfailed
