# Optional alerts for Dwell, on causes that may later lead to an alert in dwell.rules.yaml. None of them needs to page.
groups:
  - name: dwell-causes
    rules:
      - record: cluster:dwell_raft_term:max
        expr: max by (job, cluster) (dwell_raft_term)

      - alert: DwellNodeRestarts
        expr: resets(dwell_log_fsync_seconds_count[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: Dwell node {{ $labels.instance }} is restarting repeatedly
          description: The node restarted {{ $value }} times in the last 30 minutes. Check its log for the cause.
          runbook_url: docs/operations/runbooks.md#dwellnoderestarts

      - alert: DwellLeaderChanges
        expr: cluster:dwell_raft_term:max - min_over_time(cluster:dwell_raft_term:max[15m]) > 3
        labels:
          severity: warning
        annotations:
          summary: Dwell is holding frequent leader elections
          description: >-
            The Raft term increased by {{ $value }} in the last 15 minutes. Each election pauses confirms and releases.
          runbook_url: docs/operations/runbooks.md#dwellleaderchanges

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

      - alert: DwellCompactionBehind
        expr: avg_over_time(dwell_state_compaction_pressure[5m]) > 0.75
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Compaction on Dwell node {{ $labels.instance }} cannot keep up with writes
          description: Compaction pressure averages {{ $value | humanizePercentage }}, so publishes are throttled.
          runbook_url: docs/operations/runbooks.md#dwellcompactionbehind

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
