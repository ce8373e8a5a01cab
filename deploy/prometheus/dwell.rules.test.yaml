# For `promtool test rules`. Each alert fires in the cluster `fires` after its time, and not before, and never in the cluster `holds`.
rule_files:
  - dwell.rules.yaml

evaluation_interval: 15s

tests:
  # Replicas that cannot follow their leader, and the catalog lease.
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
      - series: 'dwell_catalog_lease_valid{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x20
      - series: 'dwell_catalog_lease_valid{job="dwell", cluster="holds", instance="1"}'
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
      - expr: ALERTS{alertname="DwellNoCatalogLease", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellNoCatalogLease", alertstate="firing", cluster="fires", instance="1", job="dwell", severity="warning"}
            value: 1

  # The last scrape, after five minutes, is looked at for another five. The alert is of no cluster, since there is none to name.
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

  # One scrape that failed is nothing yet.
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

  # No leader; too much to apply; recovering.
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

  # A cluster without queues has nothing to tell.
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
      - expr: ALERTS{alertname="DwellStateSilent", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellStateSilent", alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - labels: ALERTS{alertname="DwellStateSilent", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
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

  # One of three is down and one recovers, against one of three down. And nothing is left of the third cluster.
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

  # An election takes a moment.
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

  # The same of namespaces. Followers say 0.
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

  # One of two peers may be lost; what a follower says is old; and so is what is not tried any more.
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
      - expr: ALERTS{alertname="DwellLeaderCutOff", alertstate="firing"}
        eval_time: 15s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLeaderCutOff", alertstate="firing"}
        eval_time: 4m
        exp_samples:
          - labels: ALERTS{alertname="DwellLeaderCutOff", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="critical"}
            value: 1

  # Nodes are not scraped at the same moment: for one scrape there seem to be two.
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

  # A busy leader has always entries under way, a follower may have some for ever, and an idle leader none.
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

  # A new node begins at 0, and has not seen the elections before.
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

  # A scrape apart is no lag, and a recovering node has an alert of its own.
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

  # What an idle node has in its queue waits for nobody; and a slow disk is not one that hangs.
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

  # A queue that is empty now and then is kept up with.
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
        values: 90000+0x80
      - series: 'dwell_raft_purged_index{job="dwell", cluster="fires", instance="1"}'
        values: 38000+0x80
      - series: 'dwell_raft_snapshot_index{job="dwell", cluster="holds", instance="1"}'
        values: 90000+0x80
      - series: 'dwell_raft_purged_index{job="dwell", cluster="holds", instance="1"}'
        values: 88000+0x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellLogNotPurged", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellLogNotPurged", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellLogNotPurged", alertstate="firing", cluster="fires", job="dwell", instance="1", severity="warning"}
            value: 1

  # Up to 16 MiB are usual, and an idle node keeps what it has.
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

  # A node that was restarted has lost the last hundred until it has replayed its log.
  - interval: 15s
    input_series:
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+3x80
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="fires", instance="2", namespace="default", queue="a"}'
        values: 0+3x80
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 1000+0x40 900+0x5 1000+0x35
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="holds", instance="2", namespace="default", queue="a"}'
        values: 1000+0x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellDeadLettersRise", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellDeadLettersRise", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  # Some dead letters do not hide what is dropped beside them; and what expires is dropped as well.
  - interval: 15s
    input_series:
      - series: 'dwell_queue_expired_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_exhausted_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_rejected_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+2x80
      - series: 'dwell_queue_overflowed_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+1x80
      - series: 'dwell_queue_dead_letters_lost_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_expired_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+1x80
      - series: 'dwell_queue_exhausted_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+0x80
      - series: 'dwell_queue_rejected_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+0x80
      - series: 'dwell_queue_overflowed_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+0x80
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+0x80
      - series: 'dwell_queue_dead_letters_lost_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="b"}'
        values: 0+0x80
      - series: 'dwell_queue_expired_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+2x80
      - series: 'dwell_queue_exhausted_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_rejected_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+1x80
      - series: 'dwell_queue_overflowed_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+0x80
      - series: 'dwell_queue_dead_lettered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+2x80
      - series: 'dwell_queue_dead_letters_lost_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+1x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellMessagesDropped", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellMessagesDropped", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1
          - labels: ALERTS{alertname="DwellMessagesDropped", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="b", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_queue_dead_letters_lost_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x40 1+0x40
      - series: 'dwell_queue_dead_letters_lost_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 7+0x80
    promql_expr_test:
      - expr: ALERTS{alertname="DwellDeadLettersLost", alertstate="firing"}
        eval_time: 16m
        exp_samples:
          - labels: ALERTS{alertname="DwellDeadLettersLost", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  # Full for a moment only.
  - interval: 15s
    input_series:
      - series: 'dwell_queue_refused_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+5x60
      - series: 'dwell_queue_refused_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+0x5 9+0x55
    promql_expr_test:
      - expr: ALERTS{alertname="DwellQueueFull", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellQueueFull", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="DwellQueueFull", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  # Few are ready; consumers that hold their credit; receive calls.
  - interval: 15s
    input_series:
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="fires", instance="1", namespace="default"}'
        values: 1+0x140
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="holds", instance="1", namespace="default"}'
        values: 1+0x140
      - series: 'dwell_queue_messages{job="dwell", cluster="fires", instance="1", namespace="default", queue="a", state="ready"}'
        values: 2000+0x140
      - series: 'dwell_queue_consumers{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+0x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 50+0x140
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="few", state="ready"}'
        values: 500+0x140
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="few"}'
        values: 0+0x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="few"}'
        values: 50+0x140
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="consumed", state="ready"}'
        values: 2000+0x140
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="consumed"}'
        values: 2+0x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="consumed"}'
        values: 50+0x140
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="received", state="ready"}'
        values: 2000+0x140
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="received"}'
        values: 0+0x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="received"}'
        values: 50+7x140
      # Of the same name in another namespace, which another node leads: its consumers are of no help.
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="fires", instance="2", namespace="shop"}'
        values: 1+0x140
      - series: 'dwell_queue_consumers{job="dwell", cluster="fires", instance="2", namespace="shop", queue="a"}'
        values: 2+0x140
    promql_expr_test:
      - expr: ALERTS{alertname="DwellQueueUnattended", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellQueueUnattended", alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - labels: ALERTS{alertname="DwellQueueUnattended", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="fires", instance="1", namespace="default"}'
        values: 1+0x280
      - series: 'dwell_namespace_is_leader{job="dwell", cluster="holds", instance="1", namespace="default"}'
        values: 1+0x280
      - series: 'dwell_queue_messages{job="dwell", cluster="fires", instance="1", namespace="default", queue="a", state="ready"}'
        values: 20000+10x280
      - series: 'dwell_queue_consumers{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 3+0x280
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="shrinks", state="ready"}'
        values: 90000-10x280
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="shrinks"}'
        values: 3+0x280
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="small", state="ready"}'
        values: 100+10x280
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="small"}'
        values: 3+0x280
      - series: 'dwell_queue_messages{job="dwell", cluster="holds", instance="1", namespace="default", queue="unattended", state="ready"}'
        values: 20000+10x280
      - series: 'dwell_queue_consumers{job="dwell", cluster="holds", instance="1", namespace="default", queue="unattended"}'
        values: 0+0x280
    promql_expr_test:
      - expr: ALERTS{alertname="DwellBacklogGrows", alertstate="firing"}
        eval_time: 29m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellBacklogGrows", alertstate="firing"}
        eval_time: 65m
        exp_samples:
          - labels: ALERTS{alertname="DwellBacklogGrows", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_queue_returned_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+8x140
      - series: 'dwell_queue_given_back_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+1x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="fires", instance="1", namespace="default", queue="a"}'
        values: 0+10x140
      - series: 'dwell_queue_returned_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+8x140
      - series: 'dwell_queue_given_back_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+0x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="holds", instance="1", namespace="default", queue="a"}'
        values: 0+100x140
      - series: 'dwell_queue_returned_total{job="dwell", cluster="closes", instance="1", namespace="default", queue="a"}'
        values: 0+8x140
      - series: 'dwell_queue_given_back_total{job="dwell", cluster="closes", instance="1", namespace="default", queue="a"}'
        values: 0+7x140
      - series: 'dwell_queue_delivered_total{job="dwell", cluster="closes", instance="1", namespace="default", queue="a"}'
        values: 0+10x140
    promql_expr_test:
      - expr: ALERTS{alertname="DwellDeliveriesReturn", alertstate="firing"}
        eval_time: 14m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellDeliveriesReturn", alertstate="firing"}
        eval_time: 32m
        exp_samples:
          - labels: ALERTS{alertname="DwellDeliveriesReturn", alertstate="firing", cluster="fires", job="dwell", namespace="default", queue="a", severity="warning"}
            value: 1

  - interval: 15s
    input_series:
      - series: 'dwell_publish_messages_total{job="dwell", cluster="fires", instance="1", outcome="unroutable"}'
        values: 0+2x60
      - series: 'dwell_publish_messages_total{job="dwell", cluster="holds", instance="1", outcome="stored"}'
        values: 0+500x60
      - series: 'dwell_publish_messages_total{job="dwell", cluster="holds", instance="1", outcome="unroutable"}'
        values: 3+0x60
    promql_expr_test:
      - expr: ALERTS{alertname="DwellUnroutable", alertstate="firing"}
        eval_time: 4m45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellUnroutable", alertstate="firing"}
        eval_time: 11m
        exp_samples:
          - labels: ALERTS{alertname="DwellUnroutable", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1

  # One firing in an hour is lost. Those that are skipped are skipped by policy.
  - interval: 15s
    input_series:
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="fires", instance="1", outcome="unroutable"}'
        values: 0x40 1x80
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="stored"}'
        values: 0+5x120
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="skipped"}'
        values: 0+1x120
      - series: 'dwell_schedule_firings_total{job="dwell", cluster="holds", instance="1", outcome="duplicate"}'
        values: 3+0x120
    promql_expr_test:
      - expr: ALERTS{alertname="DwellScheduleFiringsLost", alertstate="firing"}
        eval_time: 10m
        exp_samples: []
      - expr: ALERTS{alertname="DwellScheduleFiringsLost", alertstate="firing"}
        eval_time: 13m
        exp_samples:
          - labels: ALERTS{alertname="DwellScheduleFiringsLost", alertstate="firing", cluster="fires", job="dwell", outcome="unroutable", severity="warning"}
            value: 1

  # Eight days at first, for the promtool clock begins at 0. One that is exchanged in between does not fire.
  - interval: 1m
    input_series:
      - series: 'dwell_tls_certificate_expiry_timestamp_seconds{job="dwell", cluster="fires", instance="1", port="peers"}'
        values: 691200+0x2000
      - series: 'dwell_tls_certificate_expiry_timestamp_seconds{job="dwell", cluster="holds", instance="1", port="peers"}'
        values: 691200+0x1300 6912000+0x700
    promql_expr_test:
      - expr: ALERTS{alertname="DwellCertificateExpires", alertstate="firing"}
        eval_time: 23h
        exp_samples: []
      - expr: ALERTS{alertname="DwellCertificateExpires", alertstate="firing"}
        eval_time: 30h
        exp_samples:
          - labels: ALERTS{alertname="DwellCertificateExpires", alertstate="firing", cluster="fires", job="dwell", instance="1", port="peers", severity="warning"}
            value: 1

  # A key that comes a moment after its certificate is no failure.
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

  # A forgotten client that asks now and then; calls that are let in.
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

  # A rolling upgrade is over within six hours.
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

  # Clients without TLS come by now and then.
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

  # One scaler that asks for a queue that is not there, among others.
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

  # A collector that was restarted is no reason.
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

  # A jump by a day, told of for an hour, and one by ten minutes.
  - interval: 1m
    input_series:
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="fires", instance="1"}'
        values: 0+0x4 86400+0x100
      - series: 'dwell_clock_jump_seconds{job="dwell", cluster="holds", instance="1"}'
        values: 0+0x4 600+0x100
    promql_expr_test:
      - expr: ALERTS{alertname="DwellMachineTimeJumped", alertstate="firing"}
        eval_time: 10m
        exp_samples:
          - labels: ALERTS{alertname="DwellMachineTimeJumped", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellMachineTimeJumped", alertstate="firing"}
        eval_time: 90m
        exp_samples: []

  # A clock that is wrong for good, and one for half a minute; what a follower sees does not count.
  - interval: 15s
    input_series:
      - series: 'dwell_raft_is_leader{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x40
      - series: 'dwell_clock_wrong{job="dwell", cluster="fires", instance="1", node="2"}'
        values: 1+0x40
      - series: 'dwell_clock_holdover{job="dwell", cluster="fires", instance="1"}'
        values: 1+0x40
      - series: 'dwell_clock_error_seconds{job="dwell", cluster="fires", instance="1"}'
        values: -90+0x40
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="1"}'
        values: 1+0x40
      - series: 'dwell_raft_is_leader{job="dwell", cluster="holds", instance="2"}'
        values: 0+0x40
      - series: 'dwell_clock_wrong{job="dwell", cluster="holds", instance="1", node="2"}'
        values: 1 1 0+0x38
      - series: 'dwell_clock_wrong{job="dwell", cluster="holds", instance="2", node="3"}'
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
      - expr: ALERTS{alertname="DwellClockWrong", alertstate="firing"}
        eval_time: 45s
        exp_samples: []
      - expr: ALERTS{alertname="DwellClockWrong", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClockWrong", alertstate="firing", cluster="fires", job="dwell", node="2", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellClocksDisagree", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellClocksDisagree", alertstate="firing", cluster="fires", job="dwell", severity="warning"}
            value: 1
      - expr: ALERTS{alertname="DwellMachineTimeOff", alertstate="firing"}
        eval_time: 2m
        exp_samples:
          - labels: ALERTS{alertname="DwellMachineTimeOff", alertstate="firing", cluster="fires", job="dwell", severity="critical"}
            value: 1
