# Tests for `promtool test rules`. Each alert must fire for the cluster `fires` only after its `for` duration, and never
# for the cluster `holds`.
rule_files:
  - dwell.rules.yaml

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

  # Diverged replicas, stalled replicas and a stale catalog.
  - interval: 30s
    input_series:
      - series: 'dwell_replicas_diverged{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_replicas_diverged{job="dwell", cluster="holds", instance="1"}'
        values: 1 0+0x19
      - series: 'dwell_replicas_stalled{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_replicas_stalled{job="dwell", cluster="holds", instance="1"}'
        values: 1 0+0x19
      - series: 'dwell_catalog_current{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x20
      - series: 'dwell_catalog_current{job="dwell", cluster="holds", instance="1"}'
        values: 0 1+0x19
    promql_expr_test:
      - expr: ALERTS{alertname="DwellReplicaDiverged", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellReplicaDiverged", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="critical"}
            value: 1
      - expr: ALERTS{alertname="DwellReplicaStalled", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellReplicaStalled", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellCatalogStale", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellCatalogStale", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="warning"}
            value: 1

  # The last sample, at 5m, stays in the lookback window until 10m. Without targets, the alert has no `cluster` label.
  - interval: 15s
    input_series:
      - series: 'up{job="dwell", cluster="any", instance="1"}'
        values: 1+0x20 _x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNotScraped", alertstate="firing"}
        eval_time: 14m
        exp_samples: []
      - expr: ALERTS{alertname="DwellNotScraped", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellNotScraped", alertstate="firing", job="dwell", severity="critical"}
            value: 1

  # A single failed scrape does not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'up{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x20
      - series: 'up{job="dwell", cluster="fires", instance="2"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x5 0 1+0x14
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNodeDown", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellNodeDown", alertstate="firing"}
        eval_time: 1m30s
        exp_samples:
          - labels: ALERTS{alertname="DwellNodeDown", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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

  # A node is not ready if it has no leader, has too many unapplied entries, or is recovering.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_leader_id{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x40
      - series: 'dwell_raft_committed_index{job="dwell", cluster="fires", instance="1"}'
        values: 500+0x40
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="1"}'
        values: 500+0x40
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x40
      - series: 'dwell_raft_leader_id{job="dwell", cluster="fires", instance="2"}'
        values: 3+0x40
      - series: 'dwell_raft_committed_index{job="dwell", cluster="fires", instance="2"}'
        values: 5000+100x40
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="2"}'
        values: 3000+100x40
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="2"}'
        values: 0+0x40
      - series: 'dwell_raft_leader_id{job="dwell", cluster="fires", instance="3"}'
        values: 3+0x40
      - series: 'dwell_raft_committed_index{job="dwell", cluster="fires", instance="3"}'
        values: 500+0x40
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="3"}'
        values: 500+0x40
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="3"}'
        values: 1+0x40
      - series: 'dwell_raft_leader_id{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x40
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="1"}'
        values: 5000+100x40
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="1"}'
        values: 4900+100x40
      - series: 'dwell_recovering{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNodeNotReady", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellNodeNotReady", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellNodeNotReady", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellNodeNotReady", alertstate="firing", cluster="fires", job="dwell", instance="2", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellNodeNotReady", alertstate="firing", cluster="fires", job="dwell", instance="3", severity="warning"}
            value: 1

  # A cluster without queues exports no queue metrics and must not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'up{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x40
      - series: 'up{job="dwell", cluster="fires", instance="2"}'
        values: 1+0x40
      - series: 'dwell_queue_consumers{job="dwell", cluster="fires", instance="2", namespace="default", queue="a"}'
        values: 1+0x40
      - series: 'up{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x40
      - series: 'up{job="dwell", cluster="holds", instance="2"}'
        values: 1+0x40
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="2", namespace="shop", queue="a"}'
        values: 1+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellStateMachineUnresponsive", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellStateMachineUnresponsive", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellStateMachineUnresponsive", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_corruption_total{job="dwell", cluster="fires", instance="1", where="log"}'
        values: 1+0x8
      - series: 'dwell_corruption_total{job="dwell", cluster="fires", instance="1", where="state"}'
        values: 0+0x8
      - series: 'dwell_corruption_total{job="dwell", cluster="holds", instance="1", where="log"}'
        values: 0+0x8
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCorruptionFound", alertstate="firing"}
        eval_time: 1m
        exp_samples:
          - labels: ALERTS{alertname="DwellCorruptionFound", alertstate="firing", cluster="fires", job="dwell", instance="1", where="log", severity="critical"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x140
      - series: 'dwell_recovering{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x80 0+0x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellRecoveringTooLong", alertstate="firing"}
        eval_time: 29m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellRecoveringTooLong", alertstate="firing"}
        eval_time: 31m
        exp_samples:
          - labels: ALERTS{alertname="DwellRecoveringTooLong", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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

  - interval: 1m
    input_series:
      - series: 'dwell_peer_checksum_failures_total{job="dwell", cluster="fires", instance="1"}'
        values: 0 0 1+0x8
      - series: 'dwell_peer_checksum_failures_total{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x10
    promql_expr_test:
      - expr: ALERTS{alertname="DwellPeerDataCorrupted", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="DwellPeerDataCorrupted", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  # A corrupt replica is offline for a moment before it is rebuilt.
  - interval: 15s
    input_series:
      - series: 'dwell_replicas_degraded{job="dwell", cluster="fires", instance="1", state="offline"}'
        values: 1+0x8
      - series: 'dwell_replicas_degraded{job="dwell", cluster="holds", instance="1", state="offline"}'
        values: 0+0x6 1 1
    promql_expr_test:
      - expr: ALERTS{alertname="DwellReplicaOffline", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellReplicaOffline", alertstate="firing", cluster="fires", job="dwell", instance="1", state="offline", severity="critical"}
            value: 1

  # A three-node cluster keeps its quorum with one node down, but loses it if a second node is recovering. In the third
  # cluster, all nodes are down.
  - interval: 15s
    input_series:
      - series: 'up{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="fires", instance="2"}'
        values: 0+0x20
      - series: 'up{job="dwell", cluster="fires", instance="3"}'
        values: 1+0x20
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x20
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="3"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x20
      - series: 'up{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x20
      - series: 'up{job="dwell", cluster="holds", instance="3"}'
        values: 1+0x20
      - series: 'dwell_recovering{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x20
      - series: 'dwell_recovering{job="dwell", cluster="holds", instance="3"}'
        values: 0+0x20
      - series: 'up{job="dwell", cluster="dead", instance="1"}'
        values: 0+0x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellMajorityLost", alertstate="firing"}
        eval_time: 15s
        exp_samples: []
      - expr: ALERTS{alertname="DwellMajorityLost", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellMajorityLost", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellMajorityLost", alertstate="firing", cluster="dead", job="dwell", severity="critical"}
            value: 1

  # A brief election does not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="2"}'
        values: 0+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x4 1+0x16
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 1+0x3 0+0x17
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNoLeader", alertstate="firing"}
        eval_time: 15s
        exp_samples: []
      - expr: ALERTS{alertname="DwellNoLeader", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: ALERTS{alertname="DwellNoLeader", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1

  # A brief election in a namespace does not trigger the alert. Followers always report 0.
  - interval: 15s
    input_series:
      - series: 'dwell_cluster_leaderless{job="dwell", cluster="fires", instance="1"}'
        values: 2+0x20
      - series: 'dwell_cluster_leaderless{job="dwell", cluster="fires", instance="2"}'
        values: 0+0x20
      - series: 'dwell_cluster_leaderless{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x6 100 3 0+0x12
    promql_expr_test:
      - expr: ALERTS{alertname="DwellNamespaceNoLeader", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellNamespaceNoLeader", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellNamespaceNoLeader", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1

  # The alert ignores the loss of one of two peers, a follower's stale view, and peers that are no longer called.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="fires", instance="1", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="fires", instance="1", peer="2:7601"}'
        values: 7+60x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="fires", instance="1", peer="3:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="fires", instance="1", peer="3:7601"}'
        values: 7+60x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="1", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="1", peer="2:7601"}'
        values: 7+60x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="1", peer="3:7601"}'
        values: 1+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="1", peer="3:7601"}'
        values: 7+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="2", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="2", peer="2:7601"}'
        values: 7+60x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="2", peer="3:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="2", peer="3:7601"}'
        values: 7+60x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="3"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="3", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="3", peer="2:7601"}'
        values: 7+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="3", peer="3:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="3", peer="3:7601"}'
        values: 7+0x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLeaderIsolated", alertstate="firing"}
        eval_time: 15s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLeaderIsolated", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="DwellLeaderIsolated", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="critical"}
            value: 1

  # Nodes are scraped at different moments, so two of them can appear to lead for one scrape.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="2"}'
        values: 1+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x5 0+0x15
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x4 1+0x16
    promql_expr_test:
      - expr: ALERTS{alertname="DwellTwoLeaders", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellTwoLeaders", alertstate="firing"}
        eval_time: 3m
        exp_samples:
          - labels: ALERTS{alertname="DwellTwoLeaders", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  # The alert ignores a busy leader's in-flight entries, a follower's uncommitted entries, and an idle leader.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x30
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="fires", instance="1"}'
        values: 103+0x30
      - series: 'dwell_raft_committed_index{job="dwell", cluster="fires", instance="1"}'
        values: 100+0x30
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x30
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="holds", instance="1"}'
        values: 103+50x30
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="1"}'
        values: 100+50x30
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x30
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="holds", instance="2"}'
        values: 103+0x30
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="2"}'
        values: 100+0x30
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="3"}'
        values: 1+0x30
      - series: 'dwell_raft_last_log_index{job="dwell", cluster="holds", instance="3"}'
        values: 100+0x30
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="3"}'
        values: 100+0x30
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCommitsStall", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellCommitsStall", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellCommitsStall", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="critical"}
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

  # A difference of one scrape interval is not lag. Recovering nodes have a separate alert.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_committed_index{job="dwell", cluster="fires", instance="2"}'
        values: 0+100x60
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="2"}'
        values: 0+100x60
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="1"}'
        values: 0+50x60
      - series: 'dwell_recovering{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x60
      - series: 'dwell_raft_committed_index{job="dwell", cluster="holds", instance="2"}'
        values: 0+100x60
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="2"}'
        values: 0+100x60
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="1"}'
        values: 0 0+100x60
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="3"}'
        values: 0+50x60
      - series: 'dwell_recovering{job="dwell", cluster="holds", instance="3"}'
        values: 1+0x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellFollowerLags", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellFollowerLags", alertstate="firing"}
        eval_time: 12m
        exp_samples:
          - labels: ALERTS{alertname="DwellFollowerLags", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="fires", instance="1", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="fires", instance="1", peer="2:7601"}'
        values: 7+60x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="fires", instance="1", peer="3:7601"}'
        values: 1+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="fires", instance="1", peer="3:7601"}'
        values: 7+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="1", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="1", peer="2:7601"}'
        values: 7+60x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="1", peer="3:7601"}'
        values: 1+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="1", peer="3:7601"}'
        values: 7+0x20
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 1+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="2", peer="2:7601"}'
        values: 0+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="2", peer="2:7601"}'
        values: 7+0x20
      - series: 'dwell_peer_reachable{job="dwell", cluster="holds", instance="2", peer="3:7601"}'
        values: 1+0x20
      - series: 'dwell_peer_failures_total{job="dwell", cluster="holds", instance="2", peer="3:7601"}'
        values: 7+0x20
    promql_expr_test:
      - expr: ALERTS{alertname="DwellPeerUnreachable", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellPeerUnreachable", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="DwellPeerUnreachable", alertstate="firing", cluster="fires", job="dwell", instance="1", peer="2:7601", severity="warning"}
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

  # Neither queued requests on an idle node nor a slow disk count as a stall.
  - interval: 15s
    input_series:
      - series: 'dwell_log_write_queue{job="dwell", cluster="fires", instance="1"}'
        values: 60+0x30
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="fires", instance="1"}'
        values: 500+0x30
      - series: 'dwell_log_write_queue{job="dwell", cluster="holds", instance="1"}'
        values: 4+0x30
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="holds", instance="1"}'
        values: 500+0x30
      - series: 'dwell_log_write_queue{job="dwell", cluster="holds", instance="2"}'
        values: 60+0x30
      - series: 'dwell_log_fsync_seconds_count{job="dwell", cluster="holds", instance="2"}'
        values: 500+5x30
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLogStalls", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLogStalls", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="DwellLogStalls", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="critical"}
            value: 1

  # If the write queue drains occasionally, the disk is keeping up.
  - interval: 15s
    input_series:
      - series: 'dwell_log_write_queue{job="dwell", cluster="fires", instance="1"}'
        values: 30+0x60
      - series: 'dwell_log_write_queue{job="dwell", cluster="holds", instance="1"}'
        values: 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3 30 30 30 3
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLogQueueFills", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLogQueueFills", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="DwellLogQueueFills", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_raft_applied_index{job="dwell", cluster="fires", instance="1"}'
        values: 200000+1000x80
      - series: 'dwell_raft_snapshot_index{job="dwell", cluster="fires", instance="1"}'
        values: 40000+0x80
      - series: 'dwell_raft_applied_index{job="dwell", cluster="holds", instance="1"}'
        values: 200000+1000x80
      - series: 'dwell_raft_snapshot_index{job="dwell", cluster="holds", instance="1"}'
        values: 160000+1000x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellSnapshotOverdue", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellSnapshotOverdue", alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - labels: ALERTS{alertname="DwellSnapshotOverdue", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_raft_snapshot_index{job="dwell", cluster="fires", instance="1"}'
        values: 700000+0x80
      - series: 'dwell_raft_purged_index{job="dwell", cluster="fires", instance="1"}'
        values: 38000+0x80
      - series: 'dwell_raft_snapshot_index{job="dwell", cluster="holds", instance="1"}'
        values: 700000+0x80
      - series: 'dwell_raft_purged_index{job="dwell", cluster="holds", instance="1"}'
        values: 200000+0x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLogNotPurged", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLogNotPurged", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellLogNotPurged", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  # Up to 16 MiB of unwritten state is normal, and an idle node does not flush it.
  - interval: 15s
    input_series:
      - series: 'dwell_state_unwritten_bytes{job="dwell", cluster="fires", instance="1"}'
        values: 44000000+0x40
      - series: 'dwell_apply_entries_count{job="dwell", cluster="fires", instance="1"}'
        values: 0+500x40
      - series: 'dwell_state_unwritten_bytes{job="dwell", cluster="holds", instance="1"}'
        values: 16000000+0x40
      - series: 'dwell_apply_entries_count{job="dwell", cluster="holds", instance="1"}'
        values: 0+500x40
      - series: 'dwell_state_unwritten_bytes{job="dwell", cluster="holds", instance="2"}'
        values: 44000000+0x40
      - series: 'dwell_apply_entries_count{job="dwell", cluster="holds", instance="2"}'
        values: 700+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellStateDiskSlow", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellStateDiskSlow", alertstate="firing"}
        eval_time: 9m
        exp_samples:
          - labels: ALERTS{alertname="DwellStateDiskSlow", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_watermark_reached{job="dwell", cluster="fires", instance="1", watermark="disk"}'
        values: 1+0x20
      - series: 'dwell_watermark_reached{job="dwell", cluster="fires", instance="1", watermark="memory"}'
        values: 0+0x20
      - series: 'dwell_watermark_reached{job="dwell", cluster="holds", instance="1", watermark="member"}'
        values: 1+0x20
      - series: 'dwell_watermark_reached{job="dwell", cluster="holds", instance="1", watermark="memory"}'
        values: 0 0 1 0+0x17
    promql_expr_test:
      - expr: ALERTS{alertname="DwellWatermarkReached", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellWatermarkReached", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellWatermarkReached", alertstate="firing", cluster="fires", job="dwell", instance="1", watermark="disk", severity="critical"}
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
      - series: 'dwell_publishes_refused_total{job="dwell", cluster="fires", instance="1", watermark="memory"}'
        values: 0+5x40
      - series: 'dwell_publishes_refused_total{job="dwell", cluster="holds", instance="1", watermark="memory"}'
        values: 7+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellPublishesRefused", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellPublishesRefused", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="DwellPublishesRefused", alertstate="firing", cluster="fires", job="dwell", watermark="memory", severity="critical"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_peer_identity_refusals_total{job="dwell", cluster="fires", instance="1"}'
        values: 0+2x40
      - series: 'dwell_peer_identity_refusals_total{job="dwell", cluster="holds", instance="1"}'
        values: 3+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellForeignNode", alertstate="firing"}
        eval_time: 1m30s
        exp_samples: []
      - expr: ALERTS{alertname="DwellForeignNode", alertstate="firing"}
        eval_time: 5m
        exp_samples:
          - labels: ALERTS{alertname="DwellForeignNode", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="2.048"}'
        values: 0+900x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="32.768"}'
        values: 0+950x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="65.536"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="fires", instance="1", le="+Inf"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="2.048"}'
        values: 0+900x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="16.384"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="65.536"}'
        values: 0+1000x80
      - series: 'dwell_release_lateness_seconds_bucket{job="dwell", cluster="holds", instance="1", le="+Inf"}'
        values: 0+1000x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellReleasesVeryLate", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellReleasesVeryLate", alertstate="firing"}
        eval_time: 15m
        exp_samples:
          - labels: ALERTS{alertname="DwellReleasesVeryLate", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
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

  # A key file that is written shortly after its certificate does not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_tls_reloads_total{job="dwell", cluster="fires", instance="1", port="clients", outcome="failed"}'
        values: 0x10 1x60
      - series: 'dwell_tls_reloads_total{job="dwell", cluster="fires", instance="1", port="clients", outcome="done"}'
        values: 0x70
      - series: 'dwell_tls_reloads_total{job="dwell", cluster="holds", instance="1", port="clients", outcome="failed"}'
        values: 0x10 1x60
      - series: 'dwell_tls_reloads_total{job="dwell", cluster="holds", instance="1", port="clients", outcome="done"}'
        values: 0x11 1x59
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCertificateNotReloaded", alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="DwellCertificateNotReloaded", alertstate="firing"}
        eval_time: 8m30s
        exp_samples:
          - labels: ALERTS{alertname="DwellCertificateNotReloaded", alertstate="firing", cluster="fires", job="dwell", instance="1", port="clients", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_token_key_reloads_total{job="dwell", cluster="fires", instance="1", outcome="failed"}'
        values: 0x10 1x60
      - series: 'dwell_token_key_reloads_total{job="dwell", cluster="fires", instance="1", outcome="done"}'
        values: 0x70
      - series: 'dwell_token_key_reloads_total{job="dwell", cluster="holds", instance="1", outcome="failed"}'
        values: 0x10 1x60
      - series: 'dwell_token_key_reloads_total{job="dwell", cluster="holds", instance="1", outcome="done"}'
        values: 0x11 1x59
    promql_expr_test:
      - expr: ALERTS{alertname="DwellTokenKeysNotReloaded", alertstate="firing"}
        eval_time: 5m
        exp_samples: []
      - expr: ALERTS{alertname="DwellTokenKeysNotReloaded", alertstate="firing"}
        eval_time: 8m30s
        exp_samples:
          - labels: ALERTS{alertname="DwellTokenKeysNotReloaded", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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

  # Occasional plaintext connections from clients do not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_tls_handshake_failures_total{job="dwell", cluster="fires", instance="1", port="peers"}'
        values: 0+1x160
      - series: 'dwell_tls_handshake_failures_total{job="dwell", cluster="holds", instance="1", port="peers"}'
        values: 3x160
      - series: 'dwell_tls_handshake_failures_total{job="dwell", cluster="holds", instance="1", port="clients"}'
        values: 0+1x160
    promql_expr_test:
      - expr: ALERTS{alertname="DwellHandshakesFail", alertstate="firing"}
        eval_time: 9m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellHandshakesFail", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="DwellHandshakesFail", alertstate="firing", cluster="fires", instance="1", job="dwell", port="peers", severity="warning"}
            value: 1

  # One misconfigured scaler among several working ones does not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="fires", instance="1", outcome="refused"}'
        values: 0+1x160
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="fires", instance="1", outcome="answered"}'
        values: 7x160
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="holds", instance="1", outcome="refused"}'
        values: 0+1x160
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="holds", instance="1", outcome="answered"}'
        values: 0+3x160
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="unused", instance="1", outcome="refused"}'
        values: 0x160
      - series: 'dwell_scaler_requests_total{job="dwell", cluster="unused", instance="1", outcome="answered"}'
        values: 0x160
    promql_expr_test:
      - expr: ALERTS{alertname="DwellScalerFails", alertstate="firing"}
        eval_time: 9m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellScalerFails", alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - labels: ALERTS{alertname="DwellScalerFails", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  # A collector restart does not trigger the alert.
  - interval: 15s
    input_series:
      - series: 'dwell_trace_spans_total{job="dwell", cluster="fires", instance="1", outcome="failed"}'
        values: 0+4x200
      - series: 'dwell_trace_spans_total{job="dwell", cluster="fires", instance="1", outcome="dropped"}'
        values: 0x200
      - series: 'dwell_trace_spans_total{job="dwell", cluster="holds", instance="1", outcome="failed"}'
        values: 0x20 80x180
      - series: 'dwell_trace_spans_total{job="dwell", cluster="holds", instance="1", outcome="exported"}'
        values: 0+4x200
    promql_expr_test:
      - expr: ALERTS{alertname="DwellTracesLost", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellTracesLost", alertstate="firing"}
        eval_time: 35m
        exp_samples:
          - labels: ALERTS{alertname="DwellTracesLost", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="warning"}
            value: 1

  # A jump of one day triggers the alert for an hour. A jump of ten minutes does not trigger it.
  - interval: 1m
    input_series:
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x4 86400+0x100
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x4 600+0x100
    promql_expr_test:
      - expr: ALERTS{alertname="DwellClusterTimeJumped", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellClusterTimeJumped", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellClusterTimeJumped", alertstate="firing"}
        eval_time: 90m
        exp_samples: []

  # A clock that stays wrong triggers the alert, unlike one that is wrong for 30 s. Only the leader's view counts.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x40
      - series: 'dwell_clock_outlier{job="dwell", cluster="fires", instance="1", node="2"}'
        values: 1+0x40
      - series: 'dwell_clock_holdover{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x40
      - series: 'dwell_clock_error_seconds{job="dwell", cluster="fires", instance="1"}'
        values: -90+0x40
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x40
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x40
      - series: 'dwell_clock_outlier{job="dwell", cluster="holds", instance="1", node="2"}'
        values: 1 1 0+0x38
      - series: 'dwell_clock_outlier{job="dwell", cluster="holds", instance="2", node="3"}'
        values: 1+0x40
      - series: 'dwell_clock_holdover{job="dwell", cluster="holds", instance="1"}'
        values: 1 1 0+0x38
      - series: 'dwell_clock_holdover{job="dwell", cluster="holds", instance="2"}'
        values: 1+0x40
      - series: 'dwell_clock_error_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0.9+0x40
      - series: 'dwell_clock_error_seconds{job="dwell", cluster="holds", instance="2"}'
        values: 90+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellClockOutlier", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellClockOutlier", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClockOutlier", alertstate="firing", cluster="fires", job="dwell", node="2", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellClocksDisagree", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClocksDisagree", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellClusterTimeSkewed", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClusterTimeSkewed", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1

  - interval: 1m
    name: the archive, paused namespaces and erasure
    input_series:
      - series: 'dwell_archive_lag_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 0+60x40
      - series: 'dwell_archive_lag_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 2+0x38 90 150
      - series: 'dwell_archive_gaps_total{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x10 1+0x29
      - series: 'dwell_archive_gaps_total{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x40
      - series: 'dwell_archive_errors_total{job="dwell", cluster="fires", instance="1"}'
        values: 0+1x40
      - series: 'dwell_archive_errors_total{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x30 5+0x9
      - series: 'dwell_namespace_paused{job="dwell", cluster="fires", instance="1", namespace="shop"}'
        values: 1+0x40
      - series: 'dwell_namespace_paused{job="dwell", cluster="holds", instance="1", namespace="shop"}'
        values: 1+0x10 0+0x29
      - series: 'dwell_erasure_age_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 3000+60x40
      - series: 'dwell_erasure_age_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0+60x40
      - series: 'dwell_erasure_interval_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 3600+0x40
      - series: 'dwell_erasure_interval_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 3600+0x40
    promql_expr_test:
      - expr: ALERTS{alertname="DwellArchiveLags", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="DwellArchiveLags", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1
      - expr: ALERTS{alertname="DwellArchiveGap", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="DwellArchiveGap", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellArchiveErrors", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="DwellArchiveErrors", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellNamespacePaused", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="DwellNamespacePaused", alertstate="firing", cluster="fires", job="dwell", namespace="shop", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellErasureOverdue", alertstate="firing"}
        eval_time: 40m
        exp_samples:
          - labels: ALERTS{alertname="DwellErasureOverdue", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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
      - expr: ALERTS{alertname="DwellOutboxStalled", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellOutboxStalled", alertstate="firing", cluster="removed", job="dwell", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxStalled", alertstate="firing", cluster="lags", job="dwell-outbox", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxStalled", alertstate="firing", cluster="inactive", job="dwell-outbox", severity="critical"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxStalled", alertstate="firing", cluster="down", job="dwell-outbox", severity="critical"}
            value: 1

  - interval: 1m
    input_series:
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="fires", instance="1", outcome="failed"}'
        values: 0+0x60 1+0x5
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="new", instance="1", outcome="failed"}'
        values: _x60 1+0x5
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="holds", instance="1", outcome="failed"}'
        values: 1+0x65
      - series: 'dwell_outbox_rows_total{job="dwell-outbox", cluster="holds", instance="1", outcome="applied"}'
        values: 0+9x65
    promql_expr_test:
      - expr: ALERTS{alertname="DwellOutboxRowsFailed", alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - labels: ALERTS{alertname="DwellOutboxRowsFailed", alertstate="firing", cluster="fires", job="dwell-outbox", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellOutboxRowsFailed", alertstate="firing", cluster="new", job="dwell-outbox", severity="warning"}
            value: 1
