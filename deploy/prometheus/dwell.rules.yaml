# Alerts for a Dwell cluster. docs/operations.md ("Alerts and dashboard") says how to load them and what they expect of the
# scrape configuration, and has a runbook for each alert. `make deploy-check` tests them.
#
# All nodes of a cluster have the same labels `job` and, where one Prometheus watches several clusters, `cluster`. Only what asks
# for `up` names the job, `dwell`: a node that does not answer has no metric of its own.
#
# A queue's counters are replicated. One of a node that was just restarted may go back a little, until the node has replayed its
# log, which `increase` would take for a restart of the counter at 0. So they are joined over the nodes first, and then watched.
groups:
  - name: dwell-recorded
    rules:
      - record: cluster:dwell_voters_fit:count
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
      - record: queue:dwell_queue_delivered_total:max
        expr: max by (job, cluster, namespace, queue) (dwell_queue_delivered_total)
      # Given back in order is not tried.
      - record: queue:dwell_queue_tries_failed:max
        expr: max by (job, cluster, namespace, queue) (dwell_queue_returned_total - dwell_queue_given_back_total)
      # Of one node, and so of one moment: the differences never go back. What was to be a dead letter and got lost is counted apart.
      - record: queue:dwell_queue_dropped:max
        expr: |
          max by (job, cluster, namespace, queue) (
            dwell_queue_expired_total + dwell_queue_exhausted_total + dwell_queue_rejected_total + dwell_queue_overflowed_total
            - dwell_queue_dead_lettered_total - dwell_queue_dead_letters_lost_total
          )
      - record: queue:dwell_queue_dead_letters_lost_total:max
        expr: max by (job, cluster, namespace, queue) (dwell_queue_dead_letters_lost_total)
      - record: queue:dwell_queue_dead_lettered_total:max
        expr: max by (job, cluster, namespace, queue) (dwell_queue_dead_lettered_total)
      - record: queue:dwell_queue_refused_total:max
        expr: max by (job, cluster, namespace, queue) (dwell_queue_refused_total)
      # As its namespace's leader has it: a follower may be behind.
      - record: queue:dwell_queue_ready:leader
        expr: |
          max by (job, cluster, namespace, queue) (
            dwell_queue_messages{state="ready"} and on (job, cluster, instance, namespace) dwell_namespace_is_leader == 1
          )
      - record: queue:dwell_queue_consumers:leader
        expr: |
          max by (job, cluster, namespace, queue) (
            dwell_queue_consumers and on (job, cluster, instance, namespace) dwell_namespace_is_leader == 1
          )

  - name: dwell-nodes
    rules:
      - alert: DwellNotScraped
        expr: absent(up{job="dwell"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus has no Dwell node to scrape
          description: There is no target with the job `dwell`, so no other alert of Dwell can fire.
          runbook_url: docs/operations.md#dwellnotscraped

      - alert: DwellNodeDown
        expr: up{job="dwell"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} does not answer
          description: The node's HTTP port has not answered Prometheus for a minute. The cluster can spare one node less.
          runbook_url: docs/operations.md#dwellnodedown

      - alert: DwellNodeRestarts
        expr: resets(dwell_log_fsync_seconds_count[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} restarts again and again
          description: The process was started {{ $value }} times within 30 minutes. The end of its log says why it stops.
          runbook_url: docs/operations.md#dwellnoderestarts

      # What `/readyz` looks at.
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
          description: For five minutes the node has known no leader, had more than 1000 entries to apply, or recovered from damage.
          runbook_url: docs/operations.md#dwellnodenotready

      # Only `default` is on every node.
      - alert: DwellStateSilent
        expr: |
          up{job="dwell"} == 1
          unless on (job, cluster, instance) dwell_queue_consumers{namespace="default"}
          and on (job, cluster) dwell_queue_consumers{namespace="default"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} tells nothing of its queues
          description: Other nodes have queues. This one has none yet, or its state machine does not answer within 2 s.
          runbook_url: docs/operations.md#dwellstatesilent

      - alert: DwellCorruptionFound
        expr: dwell_corruption_total > 0
        labels:
          severity: critical
        annotations:
          summary: Files of Dwell node {{ $labels.instance }} were damaged
          description: Damage was found in the {{ $labels.where }} of the node. It recovers from its peers, and does not vote meanwhile.
          runbook_url: docs/operations.md#dwellcorruptionfound

      - alert: DwellReplicaOffline
        expr: dwell_replicas_degraded{state="offline"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} cannot start {{ $value }} of its replicas
          description: The node's /readyz names each namespace, the fault and the remedy.
          runbook_url: docs/operations.md#dwellreplicaoffline

      - alert: DwellRecoveringTooLong
        expr: dwell_recovering == 1 or dwell_replicas_degraded{state="recovering"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has been recovering for half an hour
          description: The node does not vote until it has fetched all that it had, so the cluster can spare one node less.
          runbook_url: docs/operations.md#dwellrecoveringtoolong

      - alert: DwellScrubFoundProblem
        expr: increase(dwell_scrubs_total{outcome!="clean"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: The scrubber found a problem on Dwell node {{ $labels.instance }}
          description: A scrub ended with the outcome {{ $labels.outcome }}. The disk may be failing.
          runbook_url: docs/operations.md#dwellscrubfoundproblem

      - alert: DwellScrubStalled
        expr: max_over_time(dwell_scrub_bytes_total[7d]) == min_over_time(dwell_scrub_bytes_total[7d])
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is not being scrubbed
          description: The scrubber has verified nothing for a week, or since the node was added.
          runbook_url: docs/operations.md#dwellscrubstalled

      - alert: DwellPeerDataCorrupted
        expr: increase(dwell_peer_checksum_failures_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} received corrupt data from a peer
          description: The data was discarded and sent again. The network between the nodes is faulty.
          runbook_url: docs/operations.md#dwellpeerdatacorrupted

      # An upgrade takes hours at most. Until all nodes understand a format, what needs it is refused.
      - alert: DwellVersionsDiffer
        expr: count by (job, cluster) (count by (job, cluster, version, command_format) (dwell_build_info)) > 1
        for: 6h
        labels:
          severity: warning
        annotations:
          summary: The nodes of a Dwell cluster run different versions
          description: "{{ $value }} versions have been running side by side for six hours: an upgrade was left half done."
          runbook_url: docs/operations.md#dwellversionsdiffer

  - name: dwell-raft
    rules:
      - alert: DwellMajorityLost
        expr: cluster:dwell_voters_fit:count <= count by (job, cluster) (up{job="dwell"}) / 2
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Dwell has no majority of its nodes
          description: Only {{ $value }} of the nodes answer and can vote. There will be no leader until more do.
          runbook_url: docs/operations.md#dwellmajoritylost

      - alert: DwellNoLeader
        expr: max by (job, cluster) (dwell_raft_is_leader) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Dwell has no leader
          description: No node has led for 30 s. Nothing is stored, delivered or released.
          runbook_url: docs/operations.md#dwellnoleader

      # By the cluster's leader: if all nodes of a namespace are down, none is left to tell of it.
      - alert: DwellNamespaceNoLeader
        expr: max by (job, cluster) (dwell_cluster_leaderless) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Namespaces of Dwell have no leader
          description: No node leads {{ $value }} namespaces. Nothing is stored, delivered or released in them.
          runbook_url: docs/operations.md#dwellnamespacenoleader

      # A leader that a majority does not answer still says that it leads, and takes no writes.
      - alert: DwellLeaderCutOff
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
          summary: Leader {{ $labels.instance }} of Dwell reaches no majority
          description: The leader's calls to most of the other nodes fail. It takes no writes, and releases nothing.
          runbook_url: docs/operations.md#dwellleadercutoff

      - alert: DwellTwoLeaders
        expr: sum by (job, cluster) (dwell_raft_is_leader) > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} nodes of Dwell say that they lead"
          description: At most one of them, that of the highest term, has a majority. The others are cut off, and take no writes.
          runbook_url: docs/operations.md#dwelltwoleaders

      - alert: DwellCommitsStall
        expr: |
          dwell_raft_last_log_index > dwell_raft_committed_index
          and changes(dwell_raft_committed_index[2m]) == 0
          and on (job, cluster, instance) dwell_raft_is_leader == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Leader {{ $labels.instance }} of Dwell commits nothing
          description: Entries wait in the leader's log, and for two minutes no majority has had them on disk.
          runbook_url: docs/operations.md#dwellcommitsstall

      - alert: DwellLeaderChanges
        expr: cluster:dwell_raft_term:max - min_over_time(cluster:dwell_raft_term:max[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: Dwell elects leaders again and again
          description: The term grew by {{ $value }} within 15 minutes. Confirms and releases pause at each election.
          runbook_url: docs/operations.md#dwellleaderchanges

      # By time rather than by entries, because nodes are not scraped at the same moment.
      - alert: DwellFollowerLags
        expr: |
          dwell_raft_applied_index
          < on (job, cluster) group_left () max by (job, cluster) (dwell_raft_committed_index offset 1m)
          unless on (job, cluster, instance) dwell_recovering == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} lags behind
          description: For five minutes the node has not applied what was committed a minute before.
          runbook_url: docs/operations.md#dwellfollowerlags

      - alert: DwellReplicaDiverged
        expr: dwell_replicas_diverged > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} has a diverged replica
          description: The leader lacks entries that are committed on this node, which may hold the only copy of confirmed messages.
          runbook_url: docs/operations.md#dwellreplicadiverged

      - alert: DwellReplicaStalled
        expr: dwell_replicas_stalled > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has a stalled replica
          description: A replica is behind its leader and has applied nothing for five minutes.
          runbook_url: docs/operations.md#dwellreplicastalled

      - alert: DwellNoCatalogLease
        expr: dwell_catalog_lease_valid == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} has no catalog lease
          description: The node cannot confirm that its namespaces and users are current, so it refuses calls.
          runbook_url: docs/operations.md#dwellnocataloglease

      # Only a leader calls its peers all the time: what another node says of them may be old.
      - alert: DwellPeerUnreachable
        expr: |
          dwell_peer_reachable == 0
          and increase(dwell_peer_failures_total[2m]) > 0
          and on (job, cluster, instance) dwell_raft_is_leader == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Dwell's leader {{ $labels.instance }} does not reach {{ $labels.peer }}
          description: Calls to this peer address fail. It gets no entries, and counts as lost.
          runbook_url: docs/operations.md#dwellpeerunreachable

  - name: dwell-log
    rules:
      - alert: DwellLogSyncSlow
        expr: |
          histogram_quantile(0.99, sum by (job, cluster, instance, le) (rate(dwell_log_fsync_seconds_bucket[5m]))) > 0.025
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} syncs its log slowly
          description: >-
            One in a hundred writes to the log takes longer than {{ $value | humanizeDuration }}. An election timeout is to be at
            least ten times as long.
          runbook_url: docs/operations.md#dwelllogsyncslow

      # Up to some five requests that nobody waits for stay in the queue of an idle node.
      - alert: DwellLogStalls
        expr: dwell_log_write_queue > 8 and rate(dwell_log_fsync_seconds_count[2m]) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} cannot write its log
          description: "{{ $value }} requests wait for the log, and no write has ended for two minutes: the disk hangs."
          runbook_url: docs/operations.md#dwelllogstalls

      - alert: DwellLogQueueFills
        expr: min_over_time(dwell_log_write_queue[5m]) > 8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The disk of Dwell node {{ $labels.instance }} does not keep up with its log
          description: For ten minutes there have always been at least {{ $value }} requests waiting to be written to the log.
          runbook_url: docs/operations.md#dwelllogqueuefills

      - alert: DwellSnapshotOverdue
        expr: dwell_raft_applied_index - dwell_raft_snapshot_index > 150000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} makes no snapshots
          description: "{{ $value }} entries were applied since the last snapshot, three times snapshot_log_entries. The log grows."
          runbook_url: docs/operations.md#dwellsnapshotoverdue

      - alert: DwellLogNotPurged
        expr: dwell_raft_snapshot_index - dwell_raft_purged_index > 50000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} does not purge its log
          description: "{{ $value }} entries that a snapshot covers are still in the log."
          runbook_url: docs/operations.md#dwelllognotpurged

      # Of 48 MiB, the bound for a `state_memory_bytes` of 256 MiB and more. An idle node keeps what it has.
      # Below a memory limit of 2 GiB, the default bound is 3/128 of the limit.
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
          summary: The disk of Dwell node {{ $labels.instance }} does not keep up with its state
          description: "{{ $value | humanize1024 }}B of rows wait for RocksDB. At 48 MiB applying waits for the disk."
          runbook_url: docs/operations.md#dwellstatediskslow

      - alert: DwellWatermarkReached
        expr: dwell_watermark_reached{watermark=~"memory|disk"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell node {{ $labels.instance }} is short of {{ $labels.watermark }}
          description: The cluster refuses publishes, as long as this node is a member and up.
          runbook_url: docs/operations.md#dwellwatermarkreached

      - alert: DwellWatermarkNear
        expr: |
          (dwell_disk_free_bytes < 2 * dwell_disk_free_watermark_bytes)
          or (process_resident_memory_bytes > 0.9 * (dwell_memory_watermark_bytes > 0))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} will soon be short of disk or memory
          description: "{{ $value | humanize1024 }}B are free on its disk, or in its memory in use: near the watermark."
          runbook_url: docs/operations.md#dwellwatermarknear

      - alert: DwellPublishesRefused
        expr: sum by (job, cluster, watermark) (increase(dwell_publishes_refused_total[5m])) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell refuses publishes because of the watermark {{ $labels.watermark }}
          description: "{{ $value | humanize }} publish calls were refused within five minutes."
          runbook_url: docs/operations.md#dwellpublishesrefused

      - alert: DwellForeignNode
        expr: increase(dwell_peer_identity_refusals_total[5m]) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A node of another cluster, or with a lost disk, calls Dwell node {{ $labels.instance }}
          description: "{{ $value | humanize }} calls were refused within five minutes. The log says from which node."
          runbook_url: docs/operations.md#dwellforeignnode

  - name: dwell-delays
    rules:
      - alert: DwellReleasesLate
        expr: cluster:dwell_release_lateness_seconds:p99 > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell releases delayed messages late
          description: One in a hundred due messages is released more than {{ $value | humanizeDuration }} after its time.
          runbook_url: docs/operations.md#dwellreleaseslate

      - alert: DwellReleasesVeryLate
        expr: cluster:dwell_release_lateness_seconds:p99 > 30
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Dwell releases delayed messages very late
          description: One in a hundred due messages is released more than {{ $value | humanizeDuration }} after its time.
          runbook_url: docs/operations.md#dwellreleasesverylate

      - alert: DwellClockWrong
        expr: |
          max by (job, cluster, node) (dwell_clock_wrong and on (job, cluster, instance) dwell_raft_is_leader == 1) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The clock of Dwell node {{ $labels.node }} is wrong
          description: It is not among those that a majority of the nodes agrees with, and does not count.
          runbook_url: docs/operations.md#dwellclockwrong

      - alert: DwellClocksDisagree
        expr: |
          max by (job, cluster) (dwell_clock_holdover and on (job, cluster, instance) dwell_raft_is_leader == 1) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: No majority of the Dwell nodes' clocks agrees
          description: Machine time goes on by the leader's monotonic clock alone.
          runbook_url: docs/operations.md#dwellclocksdisagree

      - alert: DwellMachineTimeOff
        expr: |
          max by (job, cluster) (
            abs(dwell_clock_error_seconds) and on (job, cluster, instance) dwell_raft_is_leader == 1
          ) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Dwell's machine time is not what the nodes' clocks agree on
          description: |
            It is off by {{ $value | humanizeDuration }}, and follows by 3 % at most: what is due at a time of day comes early or
            late by that much.
          runbook_url: docs/operations.md#dwellmachinetimeoff

      - alert: DwellMachineTimeJumped
        # For an hour after it happened.
        expr: |
          max by (job, cluster) (
            abs(dwell_clock_jump_seconds) > 3600 unless abs(dwell_clock_jump_seconds offset 1h) > 3600
          )
        labels:
          severity: warning
        annotations:
          summary: Dwell's machine time jumped
          description: |
            By {{ $value | humanizeDuration }}, after a stop of all nodes or as it was set. If the nodes were not down for so long,
            a clock is wrong, and much came early.
          runbook_url: docs/operations.md#dwellmachinetimejumped

      - alert: DwellProposalQueueFills
        expr: min_over_time(dwell_proposal_queue[2m]) > 2048
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell's leader {{ $labels.instance }} is saturated
          description: For minutes at least {{ $value }} commands have been waiting for a log entry. At 4096 clients are held back.
          runbook_url: docs/operations.md#dwellproposalqueuefills

  - name: dwell-queues
    rules:
      - alert: DwellDeadLettersRise
        expr: increase(queue:dwell_queue_dead_lettered_total:max[15m]) > 100
        labels:
          severity: warning
        annotations:
          summary: Messages of Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }} become dead letters
          description: "{{ $value | humanize }} of them within 15 minutes: expired, rejected, returned too often, or displaced."
          runbook_url: docs/operations.md#dwelldeadlettersrise

      - alert: DwellDeadLettersLost
        expr: increase(queue:dwell_queue_dead_letters_lost_total:max[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Dead letters of Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }} are lost
          description: >-
            {{ $value | humanize }} messages within 15 minutes were to become dead letters and were dropped: where the queue sends
            them there is no queue, or only such as they have been in.
          runbook_url: docs/operations.md#dwelldeadletterslost

      - alert: DwellMessagesDropped
        expr: increase(queue:dwell_queue_dropped:max[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Dwell drops messages of the queue {{ $labels.namespace }}/{{ $labels.queue }}
          description: >-
            {{ $value | humanize }} messages within 15 minutes expired, were rejected, returned too often, or displaced, and were not to
            become dead letters.
          runbook_url: docs/operations.md#dwellmessagesdropped

      - alert: DwellQueueFull
        expr: increase(queue:dwell_queue_refused_total:max[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }} is full
          description: "{{ $value | humanize }} messages were refused within five minutes, because the queue is at its limit."
          runbook_url: docs/operations.md#dwellqueuefull

      # Receive calls are no consumers, but deliver.
      - alert: DwellQueueUnattended
        expr: |
          queue:dwell_queue_ready:leader > 1000
          and queue:dwell_queue_consumers:leader == 0
          and increase(queue:dwell_queue_delivered_total:max[15m]) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Nobody consumes from Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }}
          description: "{{ $value | humanize }} messages are ready, there is no consumer, and nothing was received for 15 minutes."
          runbook_url: docs/operations.md#dwellqueueunattended

      - alert: DwellBacklogGrows
        expr: |
          queue:dwell_queue_ready:leader > 10000
          and delta(queue:dwell_queue_ready:leader[30m]) > 0
          and queue:dwell_queue_consumers:leader > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The consumers of Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }} do not keep up
          description: "{{ $value | humanize }} messages are ready, more than half an hour ago."
          runbook_url: docs/operations.md#dwellbackloggrows

      - alert: DwellDeliveriesReturn
        expr: |
          increase(queue:dwell_queue_tries_failed:max[15m]) > 100
          and increase(queue:dwell_queue_tries_failed:max[15m])
          > 0.5 * increase(queue:dwell_queue_delivered_total:max[15m])
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Consumers of Dwell's queue {{ $labels.namespace }}/{{ $labels.queue }} return what they get
          description: Of what was delivered within 15 minutes more than half came back, {{ $value | humanize }} messages.
          runbook_url: docs/operations.md#dwelldeliveriesreturn

      - alert: DwellUnroutable
        expr: sum by (job, cluster) (increase(dwell_publish_messages_total{outcome="unroutable"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Messages that are published to Dwell reach no queue
          description: "{{ $value | humanize }} messages within five minutes matched no queue, and were not stored."
          runbook_url: docs/operations.md#dwellunroutable

      # A schedule may fire once a day: one firing that stored nothing is enough.
      - alert: DwellScheduleFiringsLost
        expr: |
          sum by (job, cluster, outcome) (
            increase(dwell_schedule_firings_total{outcome=~"duplicate|unroutable|rejected"}[15m])
          ) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Schedules of Dwell have fired, and nothing was stored
          description: "{{ $value | humanize }} firings within 15 minutes stored nothing: {{ $labels.outcome }}."
          runbook_url: docs/operations.md#dwellschedulefiringslost

  - name: dwell-tls
    rules:
      - alert: DwellCertificateExpires
        expr: dwell_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The certificate of a Dwell node's port for {{ $labels.port }} ends soon
          description: "{{ $labels.instance }} has it for {{ $value | humanizeDuration }} yet. New connections fail then."
          runbook_url: docs/operations.md#dwellcertificateexpires

      - alert: DwellCertificateNotReloaded
        expr: |
          sum without (outcome) (increase(dwell_tls_reloads_total{outcome="failed"}[15m])) > 0
          and sum without (outcome) (increase(dwell_tls_reloads_total{outcome="done"}[5m])) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A Dwell node does not take its new certificate for {{ $labels.port }}
          description: "The files of {{ $labels.instance }} have changed, and are of no use: the old certificate stays in use."
          runbook_url: docs/operations.md#dwellcertificatenotreloaded

      - alert: DwellTokenKeysNotReloaded
        expr: |
          sum without (outcome) (increase(dwell_token_key_reloads_total{outcome="failed"}[15m])) > 0
          and sum without (outcome) (increase(dwell_token_key_reloads_total{outcome="done"}[5m])) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} does not take the new keys for tokens
          description: "The JWKS file has changed, and is of no use: tokens that the new keys have signed are refused."
          runbook_url: docs/operations.md#dwelltokenkeysnotreloaded

      # One client with an old password, or one who guesses. Not by the node: a client goes from one to the next.
      - alert: DwellLoginsRefused
        expr: sum by (job, cluster) (rate(dwell_authentications_total{outcome="refused"}[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell refuses many logins
          description: "{{ $value | humanize }} calls a second came without a user that was proved."
          runbook_url: docs/operations.md#dwellloginsrefused

      # Between nodes each one counts: with clients some may come to the wrong port.
      - alert: DwellHandshakesFail
        expr: |
          increase(dwell_tls_handshake_failures_total{port="peers"}[10m]) > 5
          or increase(dwell_tls_handshake_failures_total{port!="peers"}[10m]) > 100
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} refuses connections of {{ $labels.port }}
          description: "{{ $value | humanize }} connections within ten minutes were refused for want of proper TLS."
          runbook_url: docs/operations.md#dwellhandshakesfail

  - name: dwell-around
    rules:
      - alert: DwellScalerFails
        expr: |
          sum by (job, cluster) (increase(dwell_scaler_requests_total{outcome=~"failed|refused"}[10m]))
          > sum by (job, cluster) (increase(dwell_scaler_requests_total{outcome="answered"}[10m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Dwell does not tell KEDA how many workers are needed
          description: "{{ $value | humanize }} of KEDA's questions within ten minutes were refused or failed, most of them."
          runbook_url: docs/operations.md#dwellscalerfails

      - alert: DwellTracesLost
        expr: sum without (outcome) (increase(dwell_trace_spans_total{outcome=~"failed|dropped"}[15m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} loses traces
          description: "{{ $value | humanize }} spans within 15 minutes did not reach the collector."
          runbook_url: docs/operations.md#dwelltraceslost
