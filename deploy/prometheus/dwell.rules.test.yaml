# Tests for `promtool test rules`. Each alert must fire for the cluster `fires`, or for one cluster per condition, only
# after its `for` duration, and never for the cluster `holds`.
rule_files:
  - dwell.rules.yaml
  - dwell-causes.rules.yaml

evaluation_interval: 15s

tests:
  # A rate limit, a pause and a lagging follower page nobody. A namespace beyond the limit on metrics does.
  - interval: 1m
    input_series:
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="fires", instance="1", namespace="default"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="fires", instance="1", namespace="default", queue="daily", status="stalled", cause="no_consumers"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="fires", instance="1", namespace="unexported", queue="mail", status="stalled", cause="retries"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="fires", instance="1", namespace="shop#0", queue="orders", status="stalled", cause="retries"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="fires", instance="1", namespace="shop#1", queue="orders", status="stalled", cause="retries"}'
        values: 1x20
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="holds", instance="1", namespace="default"}'
        values: 1x20
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="holds", instance="2", namespace="default"}'
        values: 0x20
      - series: 'dwell_queue_status{job="dwell", cluster="holds", instance="1", namespace="default", queue="limited", status="late", cause="rate_limit"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="holds", instance="1", namespace="default", queue="paused", status="paused"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="holds", instance="2", namespace="default", queue="limited", status="stalled", cause="no_consumers"}'
        values: 1x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellWorkStalled", alertstate="firing"}
        eval_time: 1m
        exp_samples: []
      - expr: ALERTS{alertname="DwellWorkStalled", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: ALERTS{alertname="DwellWorkStalled", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="daily", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellWorkStalled", alertstate="firing", cluster="fires", job="dwell", namespace="unexported", queue="mail", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellWorkStalled", alertstate="firing", cluster="fires", job="dwell", namespace="shop", queue="orders", severity="critical"}
            value: 1

  # Failed attempts that soon succeed do not trigger the alert.
  - interval: 1m
    input_series:
      - series: 'dwell_queue_status{job="dwell", cluster="fires", instance="1", namespace="default", queue="mail", status="failing", cause="failed_messages"}'
        values: 1x20
      - series: 'dwell_queue_status{job="dwell", cluster="holds", instance="1", namespace="default", queue="mail", status="failing", cause="failed_attempts"}'
        values: 1x5 stale
    promql_expr_test:
      - expr: ALERTS{alertname="DwellWorkFailing", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="DwellWorkFailing", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="DwellWorkFailing", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="mail", severity="warning"}
            value: 1

  # A single failed firing triggers the alert. Firings skipped by the misfire or overlap policy do not.
  - interval: 1m
    input_series:
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="fires", instance="1", outcome="unroutable"}'
        values: 0x10 1x20
      - series: 'dwell_schedules_forbidden{job="dwell", cluster="suspended", instance="1"}'
        values: 0x10 1x20
      - series: 'dwell_schedules_forbidden{job="dwell", cluster="holds", instance="1"}'
        values: 0x30
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="stored"}'
        values: 0+5x30
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="skipped"}'
        values: 0+1x30
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="overlapped"}'
        values: 0+1x30
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="duplicate"}'
        values: 3x30
    promql_expr_test:
      - expr: ALERTS{alertname="DwellScheduleFailing", alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="DwellScheduleFailing", alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: ALERTS{alertname="DwellScheduleFailing", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellScheduleFailing", alertstate="firing", cluster="suspended", job="dwell", severity="warning"}
            value: 1

  # A queue that is only briefly full does not trigger the alert.
  - interval: 1m
    input_series:
      - series: 'dwell_publish_messages_total{job="dwell", cluster="fires", instance="1", outcome="unroutable"}'
        values: 0+1x20
      - series: 'dwell_publish_messages_total{job="dwell", cluster="fires", instance="1", outcome="rejected"}'
        values: 0+1x20
      - series: 'dwell_publish_messages_total{job="dwell", cluster="holds", instance="1", outcome="rejected"}'
        values: 0 1x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellMessagesNotStored", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="DwellMessagesNotStored", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellMessagesNotStored", alertstate="firing", cluster="fires", job="dwell", outcome="rejected", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellMessagesNotStored", alertstate="firing", cluster="fires", job="dwell", outcome="unroutable", severity="warning"}
            value: 1

  # The last sample, at 5m, stays in the lookback window until 10m. Without targets, the alert has no `cluster` label.
  - interval: 15s
    input_series:
      - series: 'up{job="dwell", cluster="any", instance="1"}'
        values: 1+0x20 _x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellUnavailable", alertstate="firing"}
        eval_time: 9m
        exp_samples: []
      - expr: ALERTS{alertname="DwellUnavailable", alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: ALERTS{alertname="DwellUnavailable", alertstate="firing", job="dwell", severity="critical"}
            value: 1

  # A brief election, one node that is down or cut off, and a busy leader's uncommitted entries do not make the cluster unavailable.
  - interval: 30s
    input_series:
      - series: 'up{job="dwell", cluster="down", instance="1"}'
        values: 0+0x20
      - series: 'dwell_cluster_health{job="dwell", cluster="no-leader", instance="1"}'
        values: 2+0x20
      - series: 'dwell_cluster_health{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x9 2 1+0x9
      - series: 'dwell_cluster_health{job="dwell", cluster="holds", instance="2"}'
        values: 2+0x20
      - series: 'dwell_cluster_leaderless{job="dwell", cluster="namespace", instance="1"}'
        values: 1+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="stalled", instance="1"}'
        values: 1+0x20
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="stalled", instance="1"}'
        values: 9+0x20
      - series: 'dwell_raft_committed_index{job="dwell", cluster="stalled", instance="1"}'
        values: 5+0x20
      - series: 'up{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="holds", instance="2"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="holds", instance="3"}'
        values: 0+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x9 0 1+0x9
      - series: 'dwell_cluster_leaderless{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x9 1 0+0x9
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="holds", instance="1"}'
        values: 9+9x20
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="1"}'
        values: 5+9x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellUnavailable", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellUnavailable", alertstate="firing"}
        eval_time: 5m15s
        exp_samples:
          - labels: ALERTS{alertname="DwellUnavailable", alertstate="firing", cluster="down", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellUnavailable", alertstate="firing", cluster="no-leader", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellUnavailable", alertstate="firing", cluster="namespace", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellUnavailable", alertstate="firing", cluster="stalled", job="dwell", severity="critical"}
            value: 1

  # A restart, a lag of one scrape, an idle log's queued requests and a follower's view of its peers are harmless.
  - interval: 30s
    input_series:
      - series: 'up{job="dwell", cluster="down", instance="1"}'
        values: 0+0x20
      - series: 'dwell_raft_leader_id{job="dwell", cluster="no-leader", instance="1"}'
        values: 0+0x20
      - series: 'dwell_catalog_current{job="dwell", cluster="cut-off", instance="1"}'
        values: 0+0x20
      - series: 'dwell_recovering{job="dwell", cluster="recovering", instance="1"}'
        values: 1+0x20
      - series: 'dwell_replicas_degraded{job="dwell", cluster="rebuilding", instance="1", state="recovering"}'
        values: 1+0x20
      - series: 'dwell_replicas_stalled{job="dwell", cluster="stalled", instance="1"}'
        values: 1+0x20
      - series: 'dwell_raft_applied_index{job="dwell", cluster="behind", instance="1"}'
        values: 0+1x20
      - series: 'dwell_raft_committed_index{job="dwell", cluster="behind", instance="2"}'
        values: 100+100x20
      - series: 'dwell_log_write_queue{job="dwell", cluster="hung-disk", instance="1"}'
        values: 20+0x20
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="hung-disk", instance="1"}'
        values: 5+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="lost-peer", instance="1"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="lost-peer", instance="1", peer="b"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="lost-peer", instance="1", peer="b"}'
        values: 0+9x20
      - series: 'up{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x13 0+0x6
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="1"}'
        values: 0+100x20
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="2"}'
        values: 100+100x20
      - series: 'dwell_log_write_queue{job="dwell", cluster="holds", instance="1"}'
        values: 5+0x20
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="holds", instance="1"}'
        values: 5+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="1", peer="b"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="1", peer="b"}'
        values: 0+9x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellRedundancyLost", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="DwellRedundancyLost", alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="down", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="no-leader", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="cut-off", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="recovering", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="rebuilding", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="stalled", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="behind", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="hung-disk", instance="1", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellRedundancyLost", alertstate="firing", cluster="lost-peer", instance="1", job="dwell", severity="warning"}
            value: 1

  # A replica that is being rebuilt is offline for a moment.
  - interval: 30s
    input_series:
      - series: 'dwell_corruption_total{job="dwell", cluster="corrupt", instance="1", where="log"}'
        values: 1+0x10
      - series: 'dwell_replicas_diverged{job="dwell", cluster="diverged", instance="1"}'
        values: 1+0x10
      - series: 'dwell_replicas_degraded{job="dwell", cluster="offline", instance="1", state="offline"}'
        values: 1+0x10
      - series: 'dwell_corruption_total{job="dwell", cluster="holds", instance="1", where="log"}'
        values: 0+0x10
      - series: 'dwell_replicas_degraded{job="dwell", cluster="holds", instance="1", state="offline"}'
        values: 0+0x3 1 0+0x5
    promql_expr_test:
      - expr: ALERTS{alertname="DwellDataDamaged", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellDataDamaged", alertstate="firing", cluster="corrupt", instance="1", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellDataDamaged", alertstate="firing", cluster="diverged", instance="1", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellDataDamaged", alertstate="firing", cluster="offline", instance="1", job="dwell", severity="critical"}
            value: 1

  # A full in-flight window counts only if it rejects a publish.
  - interval: 30s
    input_series:
      - series: 'dwell_publishes_refused_total{job="dwell", cluster="refused", instance="1", watermark="in_flight"}'
        values: 0+5x10
      - series: 'dwell_watermark_reached{job="dwell", cluster="full", instance="1", watermark="disk"}'
        values: 1+0x10
      - series: 'dwell_publishes_refused_total{job="dwell", cluster="holds", instance="1", watermark="disk"}'
        values: 7+0x10
      - series: 'dwell_watermark_reached{job="dwell", cluster="holds", instance="1", watermark="in_flight"}'
        values: 1+0x10
    promql_expr_test:
      - expr: ALERTS{alertname="DwellPublishesRefused", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="DwellPublishesRefused", alertstate="firing", cluster="refused", watermark="in_flight", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellPublishesRefused", alertstate="firing", cluster="full", watermark="disk", job="dwell", severity="critical"}
            value: 1

  # Only the leader's view of the clocks counts. A jump of a day fires for an hour, and one of ten minutes does not.
  - interval: 1m
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="skewed", instance="1"}'
        values: 1+0x70
      - series: 'dwell_clock_error_seconds{job="dwell", cluster="skewed", instance="1"}'
        values: -5+0x70
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holdover", instance="1"}'
        values: 1+0x70
      - series: 'dwell_clock_holdover{job="dwell", cluster="holdover", instance="1"}'
        values: 1+0x70
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="jumped", instance="1"}'
        values: 0 86400+0x69
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x70
      - series: 'dwell_clock_holdover{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x70
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0 600+0x69
    promql_expr_test:
      - expr: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing", cluster="skewed", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing", cluster="holdover", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing", cluster="jumped", job="dwell", severity="critical"}
            value: 1
      - expr: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - labels: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing", cluster="skewed", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellClusterTimeWrong", alertstate="firing", cluster="holdover", job="dwell", severity="critical"}
            value: 1

  # One wrong clock fires only if it stays wrong.
  - interval: 30s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x10
      - series: 'dwell_clock_outlier{job="dwell", cluster="fires", instance="1", node="2"}'
        values: 1+0x10
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x10
      - series: 'dwell_clock_outlier{job="dwell", cluster="holds", instance="1", node="2"}'
        values: 0+0x3 1 0+0x5
    promql_expr_test:
      - expr: ALERTS{alertname="DwellClockOutlier", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClockOutlier", alertstate="firing", cluster="fires", node="2", job="dwell", severity="warning"}
            value: 1

  # An outage of the store that has ended leaves the archive complete.
  - interval: 1m
    input_series:
      - series: 'dwell_archive_lag_seconds{job="dwell", cluster="lags", instance="1"}'
        values: 0+60x50
      - series: 'dwell_archive_gaps_total{job="dwell", cluster="gap", instance="1"}'
        values: 0+0x19 1+0x30
      - series: 'dwell_archive_errors_total{job="dwell", cluster="errors", instance="1"}'
        values: 0+1x50
      - series: 'dwell_archive_lag_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 5+0x50
      - series: 'dwell_archive_gaps_total{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x50
      - series: 'dwell_archive_errors_total{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x19 0+1x19 19+0x10
    promql_expr_test:
      - expr: ALERTS{alertname="DwellArchiveIncomplete", alertstate="firing"}
        eval_time: 45m
        exp_samples:
          - labels: ALERTS{alertname="DwellArchiveIncomplete", alertstate="firing", cluster="lags", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellArchiveIncomplete", alertstate="firing", cluster="gap", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellArchiveIncomplete", alertstate="firing", cluster="errors", job="dwell", severity="critical"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_namespace_paused{job="dwell", cluster="fires", instance="1", namespace="shop"}'
        values: 1+0x20
      - series: 'dwell_node_paused{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_node_paused{job="dwell", cluster="unnamed", instance="1"}'
        values: 1+0x20
      - series: 'dwell_namespace_paused{job="dwell", cluster="holds", instance="1", namespace="shop"}'
        values: 1+0x9 0+0x10
      - series: 'dwell_node_paused{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x9 0+0x10
      - series: 'dwell_erasure_age_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 4000+60x20
      - series: 'dwell_erasure_interval_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 3600+0x20
      - series: 'dwell_erasure_age_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0+60x20
      - series: 'dwell_erasure_interval_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 3600+0x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNamespacePaused", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="DwellNamespacePaused", alertstate="firing", cluster="fires", namespace="shop", job="dwell", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellNamespacePaused", alertstate="firing", cluster="unnamed", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellErasureOverdue", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="DwellErasureOverdue", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="fires", instance="1"}'
        values: 10+10x10 2+10x10 1+10x10 3+10x10
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="holds", instance="1"}'
        values: 10+10x10 2+10x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNodeRestarts", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellNodeRestarts", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_scrubs_total{job="dwell", cluster="fires", instance="1", outcome="repaired"}'
        values: 0 0 1+0x8
      - series: 'dwell_scrubs_total{job="dwell", cluster="holds", instance="1", outcome="clean"}'
        values: 0 0 1+0x8
    promql_expr_test:
      - expr: ALERTS{alertname="DwellScrubFoundProblem", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="DwellScrubFoundProblem", alertstate="firing", cluster="fires", job="dwell", instance="1", outcome="repaired", severity="warning"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_scrub_bytes_total{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x70
      - series: 'dwell_scrub_bytes_total{job="dwell", cluster="holds", instance="1"}'
        values: 0 0 1000+0x70
    promql_expr_test:
      - expr: ALERTS{alertname="DwellScrubStalled", alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - labels: ALERTS{alertname="DwellScrubStalled", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  # A new node starts at term 0. Catching up with the current term must not count as elections.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_term{job="dwell", cluster="fires", instance="1"}'
        values: 5+0x20 6+0x5 7+0x5 8+0x5 9+0x5
      - series: 'dwell_raft_term{job="dwell", cluster="fires", instance="2"}'
        values: 5+0x40
      - series: 'dwell_raft_term{job="dwell", cluster="holds", instance="1"}'
        values: 5+0x20 6+0x10 8+0x10
      - series: 'dwell_raft_term{job="dwell", cluster="holds", instance="2"}'
        values: _x30 0 8+0x10
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLeaderChanges", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellLeaderChanges", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="fires", instance="1", le="0.0256"}'
        values: 0+90x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="fires", instance="1", le="0.0512"}'
        values: 0+100x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="fires", instance="1", le="+Inf"}'
        values: 0+100x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="holds", instance="1", le="0.0128"}'
        values: 0+99.5x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="holds", instance="1", le="0.0256"}'
        values: 0+100x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="holds", instance="1", le="0.0512"}'
        values: 0+100x80
      - series: 'dwell_log_fsync_seconds_bucket{job="dwell", cluster="holds", instance="1", le="+Inf"}'
        values: 0+100x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLogSyncSlow", alertstate="firing"}
        eval_time: 9m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLogSyncSlow", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="DwellLogSyncSlow", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_disk_free_bytes{job="dwell", cluster="fires", instance="1"}'
        values: 2000000000+0x60
      - series: 'dwell_disk_reserve_bytes{job="dwell", cluster="fires", instance="1"}'
        values: 1000000000+0x60
      - series: 'dwell_disk_reserve_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 900000000+0x60
      - series: 'dwell_disk_free_watermark_bytes{job="dwell", cluster="fires", instance="1"}'
        values: 536870912+0x60
      - series: 'process_resident_memory_bytes{job="dwell", cluster="fires", instance="2"}'
        values: 950+0x60
      - series: 'dwell_memory_watermark_bytes{job="dwell", cluster="fires", instance="2"}'
        values: 1000+0x60
      - series: 'dwell_disk_free_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 2000000000+0x60
      - series: 'dwell_disk_free_watermark_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 536870912+0x60
      - series: 'process_resident_memory_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 950+0x60
      - series: 'dwell_memory_watermark_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellWatermarkNear", alertstate="firing"}
        eval_time: 9m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellWatermarkNear", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="DwellWatermarkNear", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellWatermarkNear", alertstate="firing", cluster="fires", job="dwell", instance="2", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_state_compaction_pressure{job="dwell", cluster="fires", instance="1"}'
        values: 0.9+0x40
      - series: 'dwell_state_compaction_pressure{job="dwell", cluster="holds", instance="1"}'
        values: 0.5+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCompactionBehind", alertstate="firing"}
        eval_time: 4m
        exp_samples: []
      - expr: ALERTS{alertname="DwellCompactionBehind", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellCompactionBehind", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="0.512"}'
        values: 0+900x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="2.048"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="65.536"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="+Inf"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="0.512"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="2.048"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="65.536"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="+Inf"}'
        values: 0+1000x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellReleasesLate", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellReleasesLate", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="DwellReleasesLate", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_proposal_queue{job="dwell", cluster="fires", instance="1"}'
        values: 3000+0x40
      - series: 'dwell_proposal_queue{job="dwell", cluster="holds", instance="1"}'
        values: 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0 3000 3000 0
    promql_expr_test:
      - expr: ALERTS{alertname="DwellProposalQueueFills", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellProposalQueueFills", alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - labels: ALERTS{alertname="DwellProposalQueueFills", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  # The promtool clock starts at 0, so the certificates expire after a week and ten minutes. One is renewed in time.
  - interval: 1m
    input_series:
      - series: 'dwell_tls_certificate_expiry_timestamp_seconds{job="dwell", cluster="fires", instance="1", port="peers"}'
        values: 605400+0x20
      - series: 'dwell_tls_certificate_expiry_timestamp_seconds{job="dwell", cluster="holds", instance="1", port="peers"}'
        values: 605400+0x8 6912000+0x12
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCertificateExpires", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellCertificateExpires", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellCertificateExpires", alertstate="firing", cluster="fires", job="dwell", instance="1", port="peers", severity="warning"}
            value: 1

  # Occasional failed logins and successful logins do not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_authentications_total{job="dwell", cluster="fires", instance="1", outcome="refused"}'
        values: 0+30x160
      - series: 'dwell_authentications_total{job="dwell", cluster="holds", instance="1", outcome="refused"}'
        values: 0+3x160
      - series: 'dwell_authentications_total{job="dwell", cluster="holds", instance="1", outcome="accepted"}'
        values: 0+3000x160
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLoginsRefused", alertstate="firing"}
        eval_time: 9m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLoginsRefused", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="DwellLoginsRefused", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  # A rolling upgrade that finishes within six hours does not trigger the alert.
  - interval: 5m
    input_series:
      - series: 'dwell_build_info{job="dwell", cluster="fires", instance="1", version="0.1.0", command_format="2"}'
        values: 1x100
      - series: 'dwell_build_info{job="dwell", cluster="fires", instance="2", version="0.2.0", command_format="3"}'
        values: 1x100
      - series: 'dwell_build_info{job="dwell", cluster="holds", instance="1", version="0.1.0", command_format="2"}'
        values: 1x30 _x70
      - series: 'dwell_build_info{job="dwell", cluster="holds", instance="1", version="0.2.0", command_format="3"}'
        values: _x30 1x70
      - series: 'dwell_build_info{job="dwell", cluster="holds", instance="2", version="0.2.0", command_format="3"}'
        values: 1x100
    promql_expr_test:
      - expr: ALERTS{alertname="DwellVersionsDiffer", alertstate="firing"}
        eval_time: 5h55m
        exp_samples: []
      - expr: ALERTS{alertname="DwellVersionsDiffer", alertstate="firing"}
        eval_time: 7h
        exp_samples:
          - labels: ALERTS{alertname="DwellVersionsDiffer", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_outbox_active{job="dwell-outbox", cluster="lags", instance="1"}'
        values: 1+0x10
      - series: 'dwell_outbox_lag_seconds{job="dwell-outbox", cluster="lags", instance="1"}'
        values: 0+60x10
      - series: 'dwell_outbox_active{job="dwell-outbox", cluster="inactive", instance="1"}'
        values: 0+0x10
      - series: 'up{job="dwell-outbox", cluster="down", instance="1"}'
        values: 0+0x10
      - series: 'dwell_outbox_active{job="dwell-outbox", cluster="holds", instance="1"}'
        values: 1+0x10
      - series: 'dwell_outbox_lag_seconds{job="dwell-outbox", cluster="holds", instance="1"}'
        values: 1+0x10
      - series: 'dwell_outbox_active{job="dwell-outbox", cluster="holds", instance="2"}'
        values: 0+0x10
      - series: 'dwell_outbox_lag_seconds{job="dwell-outbox", cluster="holds", instance="2"}'
        values: 90+0x10
      - series: 'dwell_node_outboxes_absent{job="dwell", cluster="removed", instance="1"}'
        values: 1+0x10
      - series: 'dwell_node_outboxes_absent{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x10
    promql_expr_test:
      - expr: ALERTS{alertname="DwellOutboxFailing", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="removed", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="lags", job="dwell-outbox", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="inactive", job="dwell-outbox", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="down", job="dwell-outbox", severity="critical"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="fires", instance="1", outcome="failed"}'
        values: 0+0x60 1+0x10
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="new", instance="1", outcome="failed"}'
        values: _x60 1+0x10
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="holds", instance="1", outcome="failed"}'
        values: 1+0x70
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="holds", instance="1", outcome="applied"}'
        values: 0+9x70
    promql_expr_test:
      - expr: ALERTS{alertname="DwellOutboxFailing", alertstate="firing"}
        eval_time: 70m
        exp_samples:
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="fires", job="dwell-outbox", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxFailing", alertstate="firing", cluster="new", job="dwell-outbox", severity="critical"}
            value: 1
