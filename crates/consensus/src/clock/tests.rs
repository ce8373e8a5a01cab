//! Tests of cluster time in simulated clusters with faulty clocks. All times are in microseconds.

mod simulation;

use proptest::prelude::*;

use self::simulation::{BEGIN, Cluster, DAY, MS, ROUND, SECOND};
use super::{ClockMode, Round};
use crate::types::NodeId;

#[test]
fn correct_clocks_are_followed_exactly() {
    let mut cluster = Cluster::started(3);
    assert_eq!(cluster.errors_during(20 * SECOND), (0, 0));
    assert_eq!(cluster.nodes[&1].status().mode, ClockMode::Agreed);
    cluster.lead(2);
    assert_eq!(cluster.errors_during(20 * SECOND), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn time_from_a_trusted_clock_is_continuous_across_leader_changes() {
    let mut cluster = Cluster::new(3);
    cluster.sources[&2].set_wall(3 * SECOND);
    cluster.sources[&3].set_wall(-3 * SECOND);
    cluster.round();
    cluster.nodes[&1].clone().trusting_local_clock(true).stamp().await.unwrap();
    cluster.run(2 * SECOND);
    let assert_continuous = |cluster: &mut Cluster, leader: NodeId| {
        let before = cluster.error();
        // No entries are timestamped during this period.
        cluster.errors_during(30 * SECOND);
        cluster.lead(leader);
        let lost = before - cluster.error();
        assert!(lost.abs() < 20 * MS, "node {leader}: {lost}");
    };
    assert_continuous(&mut cluster, 2);
    assert_continuous(&mut cluster, 3);
    for node in 1..=3 {
        assert_eq!(cluster.nodes[&node].status().mode, ClockMode::Holdover, "node {node}");
    }
    // Restart all nodes. Each node uses its host's monotonic clock to measure how long it was down.
    let before = cluster.error();
    let applied = cluster.cluster_us() - 30 * SECOND;
    cluster.pass(10 * SECOND);
    (1..=3).for_each(|node| cluster.restart(node, applied));
    cluster.nodes[&3].stamp().await.unwrap();
    assert!((cluster.error() - before).abs() < 20 * MS, "{} and {before}", cluster.error());
    // Make two of the clocks agree on a time that is ahead of cluster time.
    cluster.sources[&2].set_wall(57 * SECOND);
    cluster.sources[&3].set_wall(63 * SECOND);
    cluster.run(SECOND);
    let error = cluster.error() - before;
    assert!(error.abs() < 100 * MS, "time must not jump to the first agreement: {error}");
}

#[test]
fn a_leader_clock_briefly_400_days_ahead_does_not_affect_cluster_time() {
    let mut cluster = Cluster::started(3);
    cluster.sources[&1].set_wall(400 * DAY);
    let (least, greatest) = cluster.errors_during(2 * SECOND);
    assert!(-10 * MS <= least && greatest <= 10 * MS, "{least} to {greatest}");
    let wrong: Vec<NodeId> =
        cluster.nodes[&2].status().nodes.iter().filter(|node| !node.agrees).map(|node| node.node_id).collect();
    assert_eq!(wrong, [1]);
    cluster.sources[&1].set_wall(-400 * DAY);
    let (least, greatest) = cluster.errors_during(30 * SECOND);
    assert!(-10 * MS <= least && greatest <= 10 * MS, "{least} to {greatest}");
}

#[test]
fn failover_to_a_node_with_a_wrong_clock_does_not_affect_cluster_time() {
    for offset in [-3600 * SECOND, 3600 * SECOND, -10 * 365 * DAY] {
        let mut cluster = Cluster::started(3);
        cluster.sources[&2].set_wall(offset);
        cluster.run(SECOND);
        cluster.down.insert(1);
        cluster.lead(2);
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-20 * MS <= least && greatest <= 20 * MS, "{offset}: {least} to {greatest}");
        // The two remaining clocks disagree, so they do not form a majority.
        assert_eq!(cluster.nodes[&2].status().mode, ClockMode::Holdover);
    }
}

#[test]
fn cluster_time_slews_when_all_clocks_step_by_a_minute() {
    for step in [60 * SECOND, -60 * SECOND] {
        let mut cluster = Cluster::started(3);
        cluster.sources.values().for_each(|source| source.set_wall(step));
        let mut before = cluster.cluster_us();
        for _ in 0..5000 {
            let from = cluster.elapsed;
            cluster.round();
            cluster.pass(ROUND);
            let passed = cluster.elapsed - from;
            let advanced = cluster.cluster_us() - before;
            before += advanced;
            // Allow 3% for slewing, plus a small margin for the drift estimate.
            assert!((advanced - passed).abs() <= passed * 31 / 1000, "{advanced} in {passed}");
        }
        assert!((cluster.error() - step).abs() < 10 * MS, "time should converge: {}", cluster.error());
    }
}

#[test]
fn a_leader_whose_clocks_drift_by_5_percent_keeps_time() {
    for drift_ppm in [50_000, -50_000] {
        let mut cluster = Cluster::started(3);
        cluster.sources[&1].0.lock().drift_ppm = drift_ppm;
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-50 * MS < least && greatest < 50 * MS, "{least} to {greatest}");
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-10 * MS < least && greatest < 10 * MS, "{least} to {greatest}");
        // Cluster time also stays accurate when the drifting node becomes a follower and later regains leadership.
        cluster.lead(2);
        cluster.run(60 * SECOND);
        cluster.lead(1);
        let (least, greatest) = cluster.errors_during(10 * SECOND);
        assert!(-50 * MS < least && greatest < 50 * MS, "{least} to {greatest}");
    }
}

#[test]
fn a_reversed_drift_is_detected_by_the_next_samples() {
    let mut cluster = Cluster::started(5);
    cluster.sources[&1].set_wall(DAY);
    cluster.sources[&1].0.lock().drift_ppm = 40_000;
    cluster.run(10 * SECOND);
    cluster.sources[&1].0.lock().drift_ppm = -40_000;
    let (least, greatest) = cluster.errors_during(10 * SECOND);
    assert!(-55 * MS < least && greatest < 20 * MS, "{least} to {greatest}");
}

#[test]
fn a_single_node_follows_its_clock_once_it_settles() {
    let mut cluster = Cluster::started(1);
    cluster.sources[&1].set_wall(3600 * SECOND);
    assert_eq!(cluster.errors_during(50 * SECOND), (0, 0));
    cluster.sources[&1].set_wall(-3600 * SECOND);
    assert_eq!(cluster.errors_during(200 * SECOND), (0, 0));
    cluster.sources[&1].set_wall(2 * SECOND);
    cluster.run(200 * SECOND);
    assert!((cluster.error() - 2 * SECOND).abs() < MS, "{}", cluster.error());
}

#[test]
fn time_steps_once_and_never_backward_after_a_full_restart() {
    let mut cluster = Cluster::started(3);
    let last_us = BEGIN + cluster.elapsed;
    cluster.pass(DAY);
    cluster.sources[&1].set_wall(400 * DAY);
    (1..=3).for_each(|node| cluster.restart(node, last_us));
    cluster.conclude(1);
    assert!(!cluster.nodes[&1].is_initialized(), "the local clock alone must not initialize cluster time");
    cluster.round();
    let error = cluster.error();
    assert!(error.abs() < 10 * MS, "{error}");
    // If the log contains a timestamp far in the future, cluster time resumes from that timestamp.
    let poisoned_us = BEGIN + cluster.elapsed + 400 * DAY;
    (1..=3).for_each(|node| cluster.restart(node, poisoned_us));
    cluster.run(10 * SECOND);
    let passed = cluster.cluster_us() - poisoned_us;
    assert!((9 * SECOND..11 * SECOND).contains(&passed), "{passed}");
    assert!(cluster.nodes[&1].status().error_us.unwrap() < -399 * DAY);
    // An administrator sets the time back, so the applied cluster time decreases.
    let right_us = BEGIN + cluster.elapsed;
    cluster.nodes.values().for_each(|node| node.applied((right_us / MS) as u64, 1));
    assert!(cluster.error().abs() < 10 * MS, "{}", cluster.error());
    let (least, greatest) = cluster.errors_during(10 * SECOND);
    assert!(-10 * MS <= least && greatest <= 10 * MS, "{least} to {greatest}");
}

#[test]
fn restarted_nodes_measure_downtime_despite_wrong_clocks() {
    for (count, step) in [(1, 400 * DAY), (1, -400 * DAY), (3, 400 * DAY), (3, -3600 * SECOND), (3, 0)] {
        let mut cluster = Cluster::started(count);
        let last_us = BEGIN + cluster.elapsed;
        cluster.pass(600 * SECOND);
        cluster.sources.values().for_each(|source| source.set_wall(step));
        (1..=count).for_each(|node| cluster.restart(node, last_us));
        cluster.round();
        let (least, greatest) = cluster.errors_during(9 * SECOND);
        assert!(-10 * MS <= least && greatest <= 10 * MS, "{count} nodes, {step}: {least} to {greatest}");
        assert_eq!(cluster.nodes[&1].status().jumped_us, 0);
    }
}

#[test]
fn a_leader_with_a_wrong_clock_does_not_start_from_imprecise_samples() {
    let mut cluster = Cluster::started(3);
    cluster.sources[&1].set_wall(DAY);
    let last = cluster.cluster_us();
    (1..=3).for_each(|node| cluster.restart(node, last));
    // The peers are still starting and take 200 ms to handle the request.
    let asked_us = cluster.nodes[&1].monotonic_us();
    cluster.pass(200 * MS);
    for node in [2, 3] {
        let reading = cluster.nodes[&node].reading();
        cluster.nodes[&1].record(node, reading, asked_us, cluster.nodes[&1].monotonic_us());
    }
    cluster.conclude(1);
    assert!(cluster.error().abs() < 5 * MS, "{}", cluster.error());
}

/// Makes `node` poll `peer`. The request takes `outbound` to arrive, and the response takes `inbound`.
fn poll(cluster: &mut Cluster, node: NodeId, peer: NodeId, (outbound, inbound): (i64, i64)) {
    let asked_us = cluster.nodes[&node].monotonic_us();
    cluster.pass(outbound);
    let reading = cluster.nodes[&peer].reading();
    cluster.pass(inbound);
    cluster.nodes[&node].record(peer, reading, asked_us, cluster.nodes[&node].monotonic_us());
    cluster.conclude_in(node, Round::InFlight);
}

#[test]
fn slow_first_responses_do_not_offset_the_time_of_a_restarted_node() {
    for (count, leader) in [(3, 1), (3, 2), (5, 1), (5, 2)] {
        for wall_error in [0, -200 * MS, 200 * MS, DAY] {
            for latency in [(0, 150 * MS), (150 * MS, 0)] {
                let mut cluster = Cluster::started(count);
                cluster.sources[&2].set_wall(wall_error);
                cluster.restart(2, BEGIN);
                cluster.leader = leader;
                poll(&mut cluster, 2, 1, latency);
                poll(&mut cluster, 2, 3, latency);
                poll(&mut cluster, 2, 1, (MS, MS));
                let error = error_of(&cluster, 2);
                assert!(error.abs() < 5 * MS, "{count} nodes, leader {leader}, {wall_error}, {latency:?}: {error}");
            }
        }
    }
}

#[test]
fn a_new_member_with_a_correct_clock_takes_over_without_any_error() {
    for first_polled in [vec![1], vec![2, 3, 1]] {
        for latency in [(MS, 9 * MS), (9 * MS, MS)] {
            let mut cluster = Cluster::new(4);
            cluster.down = [4].into();
            cluster.learners = [4].into();
            cluster.run(2 * SECOND);
            cluster.down.clear();
            first_polled.iter().for_each(|peer| poll(&mut cluster, 4, *peer, latency));
            cluster.round();
            cluster.pass(ROUND);
            cluster.learners.clear();
            cluster.lead(4);
            assert_eq!(cluster.errors_during(5 * SECOND), (0, 0), "{first_polled:?}, {latency:?}");
        }
    }
}

#[test]
fn slow_responses_do_not_confirm_the_wrong_clock_of_a_learner() {
    let mut cluster = Cluster::new(4);
    cluster.learners = [4].into();
    cluster.sources[&4].set_wall(400 * MS);
    (1..=3).for_each(|peer| poll(&mut cluster, 4, peer, (450 * MS, 0)));
    let agreed_error = cluster.nodes[&4].agreed_ms().unwrap() as i64 * MS - (BEGIN + cluster.elapsed);
    assert_eq!(agreed_error, 225 * MS, "the middle of the range is expected");
}

#[test]
fn a_new_leader_starts_from_the_most_precise_sample() {
    let mut cluster = Cluster::started(5);
    cluster.sources[&2].set_wall(DAY);
    cluster.restart(2, BEGIN);
    poll(&mut cluster, 2, 3, (MS, MS));
    poll(&mut cluster, 2, 4, (0, 150 * MS));
    cluster.lead(2);
    assert!(cluster.error().abs() < 5 * MS, "{}", cluster.error());
}

#[test]
fn a_new_leader_does_not_start_from_an_old_sample_of_a_slewing_clock() {
    let mut cluster = Cluster::started(3);
    cluster.sources.values().for_each(|source| source.set_wall(-60 * SECOND));
    cluster.run(20 * SECOND);
    cluster.restart(2, BEGIN);
    poll(&mut cluster, 2, 3, (MS, MS));
    cluster.pass(5 * SECOND);
    // Node 2 has no sample from this leader, so it stays uninitialized.
    cluster.leader = 4;
    poll(&mut cluster, 2, 1, (0, 150 * MS));
    cluster.lead(2);
    cluster.pass(SECOND);
    cluster.conclude(2);
    let ahead = error_of(&cluster, 2) - error_of(&cluster, 1);
    assert!(ahead <= 0, "delays would end {ahead} µs early");
}

#[tokio::test(start_paused = true)]
async fn a_node_on_a_slow_network_starts_after_a_bounded_wait() {
    for (wall_error, expected) in [(0, 0), (DAY, -150 * MS)] {
        for needs_a_timestamp in [false, true] {
            let mut cluster = Cluster::started(3);
            cluster.sources[&2].set_wall(wall_error);
            cluster.restart(2, BEGIN);
            poll(&mut cluster, 2, 1, (0, 150 * MS));
            if needs_a_timestamp {
                cluster.nodes[&2].stamp().await.unwrap();
            } else {
                cluster.pass(SECOND);
                poll(&mut cluster, 2, 1, (0, 150 * MS));
            }
            assert_eq!(error_of(&cluster, 2), expected, "{wall_error}, {needs_a_timestamp}");
        }
    }
}

/// Returns a cluster that has restarted after an eight-hour power outage, during which all clocks stopped.
fn after_a_power_cut(count: u64) -> Cluster {
    let mut cluster = Cluster::started(count);
    let last_us = BEGIN + cluster.elapsed;
    cluster.pass(8 * 3600 * SECOND);
    for source in cluster.sources.values() {
        source.reboot();
        source.set_wall(-8 * 3600 * SECOND);
    }
    (1..=count).for_each(|node| cluster.restart(node, last_us));
    cluster.run(20 * SECOND);
    let behind = cluster.error() + 8 * 3600 * SECOND;
    assert!(behind.abs() < SECOND, "{behind}");
    cluster
}

#[test]
fn clocks_corrected_after_a_reboot_are_followed_by_slewing() {
    for count in [1, 3] {
        let mut cluster = after_a_power_cut(count);
        let before = cluster.error();
        cluster.sources.values().for_each(|source| source.set_wall(8 * 3600 * SECOND));
        cluster.run(100 * SECOND);
        let gained = cluster.error() - before;
        assert!((SECOND / 2..=3 * SECOND).contains(&gained), "{count} nodes: {gained}");
    }
}

#[test]
fn a_stale_leader_sample_does_not_undo_setting_the_time() {
    let mut cluster = Cluster::started(3);
    let ahead_us = BEGIN + cluster.elapsed + 400 * DAY;
    cluster.nodes.values().for_each(|node| node.applied((ahead_us / MS) as u64, 0));
    let asked_us = cluster.nodes[&2].monotonic_us();
    let said = cluster.nodes[&1].reading();
    cluster.pass(MS);
    let right_us = BEGIN + cluster.elapsed;
    cluster.nodes.values().for_each(|node| node.applied((right_us / MS) as u64, 1));
    cluster.pass(MS);
    cluster.nodes[&2].record(1, said, asked_us, cluster.nodes[&2].monotonic_us());
    cluster.conclude(2);
    cluster.lead(2);
    assert!(cluster.error().abs() < 10 * MS, "{}", cluster.error());
}

#[test]
fn a_node_without_a_leader_stops_slewing() {
    let mut cluster = Cluster::started(3);
    cluster.sources.values().for_each(|source| source.set_wall(3600 * SECOND));
    cluster.run(20 * SECOND);
    let before = cluster.error();
    for _ in 0..2 * 3600 {
        cluster.pass(ROUND);
        cluster.conclude(2);
    }
    cluster.leader = 2;
    assert!((cluster.error() - before).abs() < SECOND, "{before}, an hour later {}", cluster.error());
}

#[test]
fn holdover_does_not_mistake_jitter_for_drift() {
    let mut cluster = Cluster::started(3);
    for _ in 0..3600 {
        for jitter in [MS, -MS] {
            cluster.sources[&1].set_wall(jitter);
            cluster.round();
            cluster.pass(ROUND);
        }
    }
    cluster.sources[&2].set_wall(3600 * SECOND);
    cluster.sources[&3].set_wall(-3600 * SECOND);
    cluster.round();
    assert_eq!(cluster.nodes[&1].status().mode, ClockMode::Holdover);
    cluster.pass(DAY);
    assert!(cluster.error().abs() < 10 * SECOND, "{} after a day", cluster.error());
}

#[test]
fn a_restarted_node_adopts_the_time_of_its_peers() {
    let mut cluster = Cluster::started(3);
    // Move all wall clocks one minute ahead, so that cluster time starts to catch up gradually.
    cluster.sources.values().for_each(|source| source.set_wall(60 * SECOND));
    cluster.run(15 * SECOND);
    let behind = cluster.error();
    assert!(behind < 2 * SECOND, "{behind}");
    cluster.restart(3, BEGIN);
    cluster.round();
    cluster.lead(3);
    cluster.round();
    assert!((cluster.error() - behind).abs() < 100 * MS, "{}", cluster.error());
}

#[tokio::test(start_paused = true)]
async fn nothing_is_timestamped_at_bootstrap_or_after_a_reboot_until_the_clocks_agree() {
    for last_us in [0, BEGIN - DAY] {
        for (wrong, offset) in [(1, DAY), (1, -DAY), (2, DAY), (2, -DAY)] {
            let mut cluster = Cluster::new(3);
            (1..=3).for_each(|node| cluster.restart(node, last_us));
            cluster.down.insert(3);
            cluster.sources[&wrong].set_wall(offset);
            cluster.round();
            for node in [1, 2] {
                assert!(cluster.nodes[&node].stamp().await.is_none(), "a delay based on a guess could end early");
            }
            cluster.down.clear();
            cluster.round();
            for node in 1..=3 {
                cluster.nodes[&node].stamp().await.unwrap();
                assert!(error_of(&cluster, node).abs() < 10 * MS, "{last_us}, {wrong}, {offset}");
            }
        }
    }
}

proptest! {
    #[test]
    fn cluster_time_is_correct_while_a_majority_of_clocks_is_correct(
        wrong in prop::collection::btree_set(1u64..=5, 0..=2),
        steps in prop::collection::vec((0usize..2, -10 * 365 * DAY..10 * 365 * DAY, 1i64..8), 1..12),
        leaders in prop::collection::vec(1u64..=5, 12),
    ) {
        let mut cluster = Cluster::started(5);
        let wrong: Vec<NodeId> = wrong.into_iter().collect();
        for ((place, step, seconds), leader) in steps.into_iter().zip(leaders) {
            if let Some(node) = wrong.get(place) {
                cluster.sources[node].set_wall(step);
            }
            let (least, greatest) = cluster.errors_during(seconds * SECOND);
            prop_assert!(-50 * MS < least && greatest < 50 * MS, "{} to {}", least, greatest);
            cluster.lead(leader);
        }
    }
}

/// Returns a node's cluster time minus the true time.
fn error_of(cluster: &Cluster, node: NodeId) -> i64 {
    cluster.nodes[&node].status().cluster_us.expect("cluster time should be known") - (BEGIN + cluster.elapsed)
}

/// Returns a cluster in which the leader is down and nodes 2 and 3 have rebooted, so their clock checkpoints are
/// invalid. `stopped` is the time that has passed since the last log entry.
fn without_their_leader(stopped: i64) -> Cluster {
    let mut cluster = Cluster::started(3);
    let last = cluster.cluster_us();
    cluster.down.insert(1);
    cluster.pass(stopped);
    for node in [2, 3] {
        cluster.sources[&node].reboot();
        cluster.restart(node, last);
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_namespace_leader_without_a_cluster_leader_follows_the_clocks() {
    let mut cluster = without_their_leader(DAY);
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_rebooted_node_prefers_a_peer_to_stepped_clocks() {
    let mut cluster = Cluster::started(3);
    cluster.sources.values().for_each(|source| source.set_wall(DAY));
    cluster.run(SECOND);
    let last = cluster.cluster_us();
    // Node 1 cannot supply the time, because it also reboots and its clock is wrong.
    cluster.down = [3].into();
    cluster.sources[&1].set_wall(DAY);
    for node in [1, 2] {
        cluster.sources[&node].reboot();
        cluster.restart(node, last);
    }
    cluster.round();
    cluster.down = [1].into();
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    for _ in 0..4 {
        cluster.pass(ROUND);
        cluster.round();
        assert!(error_of(&cluster, 2).abs() < 100 * MS, "{}", error_of(&cluster, 2));
    }
}

#[test]
fn clocks_that_boot_behind_do_not_rewind_time_to_an_idle_system_group() {
    for has_recent_checkpoint in [false, true] {
        let mut cluster = Cluster::started(1);
        cluster.pass(DAY);
        if has_recent_checkpoint {
            cluster.round();
        }
        let last_ms = cluster.nodes[&1].now_ms();
        cluster.sources[&1].reboot();
        cluster.sources[&1].set_wall(-400 * DAY);
        cluster.restart(1, BEGIN);
        if !has_recent_checkpoint {
            cluster.nodes[&1].applied_in_namespace(last_ms, 0);
        }
        cluster.round();
        assert!(cluster.error().abs() < 5 * MS, "{has_recent_checkpoint}: {}", cluster.error());
    }
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_needs_a_checkpoint_to_timestamp_entries() {
    let mut cluster = without_their_leader(DAY);
    cluster.conclude(2);
    assert!(cluster.nodes[&2].stamp().await.is_none(), "a day-old timestamp would make delays end early");
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);

    // Restart the process without a reboot, so the checkpoint stays valid.
    cluster.round();
    cluster.pass(SECOND);
    cluster.restart(2, BEGIN);
    cluster.conclude(2);
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_resumes_from_a_trusted_clock() {
    let cluster = without_their_leader(DAY);
    cluster.conclude(2);
    cluster.nodes[&2].clone().trusting_local_clock(true).stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);
}

#[test]
fn an_uninitialized_node_does_not_report_its_wall_clock_as_cluster_time() {
    let mut cluster = without_their_leader(SECOND);
    cluster.sources[&2].set_wall(200 * DAY);
    cluster.round();
    let reported_us = cluster.nodes[&2].now_ms() as i64 * MS;
    assert!(!cluster.nodes[&2].is_initialized() && (reported_us - BEGIN - cluster.elapsed).abs() < 2 * SECOND);
}

#[test]
fn a_follower_stops_slewing_for_a_silent_leader() {
    let mut cluster = Cluster::started(3);
    cluster.sources.values().for_each(|source| source.set_wall(60 * MS));
    cluster.round();
    cluster.down.insert(1);
    for _ in 0..18 {
        cluster.pass(ROUND);
        cluster.round();
    }
    assert!((error_of(&cluster, 2) - 60 * MS).abs() < 5 * MS, "{}", error_of(&cluster, 2));
}
