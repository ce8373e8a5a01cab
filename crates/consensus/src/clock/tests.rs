//! Clusters of clocks: what machine time does when clocks are wrong. All times are in microseconds; true time begins at
//! [`BEGIN`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dwell_proto::peer as wire;
use parking_lot::Mutex;
use proptest::prelude::*;

use super::{Circumstances, Clock, ClockMetrics, ClockMode, ClusterClock, Reading, Round};
use crate::types::NodeId;

const MS: i64 = 1000;
const SECOND: i64 = 1_000_000;
const DAY: i64 = 86_400 * SECOND;
const BEGIN: i64 = 1_790_000_000 * SECOND;
/// How often the nodes ask each other.
const ROUND: i64 = SECOND / 2;

/// One machine: an oscillator that drifts, a wall clock that was set, and what the node's process has noted.
#[derive(Default)]
struct Clocks {
    /// Of the monotonic clock, which began when the node did.
    elapsed: i64,
    drift_ppm: i64,
    wall_offset: i64,
    reboots: u64,
    note: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
struct ManualClock(Arc<Mutex<Clocks>>);

impl ManualClock {
    fn pass(&self, duration: i64) {
        let mut clocks = self.0.lock();
        let gained = duration * clocks.drift_ppm / 1_000_000;
        clocks.elapsed += duration + gained;
    }

    fn set_wall(&self, offset: i64) {
        self.0.lock().wall_offset += offset;
    }

    /// The machine is started anew. Its wall clock goes on.
    fn reboot(&self) {
        let mut clocks = self.0.lock();
        clocks.wall_offset += std::mem::take(&mut clocks.elapsed);
        clocks.reboots += 1;
    }
}

impl Clock for ManualClock {
    fn wall_us(&self) -> u64 {
        let clocks = self.0.lock();
        (BEGIN + clocks.elapsed + clocks.wall_offset).max(0) as u64
    }

    fn monotonic_us(&self) -> u64 {
        self.0.lock().elapsed as u64
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.0.lock().reboots.to_string())
    }
}

struct Cluster {
    sources: BTreeMap<NodeId, ManualClock>,
    nodes: BTreeMap<NodeId, ClusterClock>,
    down: BTreeSet<NodeId>,
    leader: NodeId,
    /// True time since the beginning.
    elapsed: i64,
    /// How long a question and its answer take each.
    latency: i64,
}

fn clock_of(node_id: NodeId, source: &ManualClock) -> ClusterClock {
    let metrics = ClockMetrics::register(&prometheus::Registry::new()).unwrap();
    let (noted, disk) = (source.0.lock().note.clone(), source.clone());
    ClusterClock::new(node_id, Arc::new(source.clone()), metrics).with_notes(noted.as_deref(), move |note| {
        disk.0.lock().note = Some(note.to_vec());
        Ok(())
    })
}

impl Cluster {
    fn new(count: u64) -> Cluster {
        let sources: BTreeMap<NodeId, ManualClock> = (1..=count).map(|id| (id, ManualClock::default())).collect();
        let nodes = sources.iter().map(|(id, source)| (*id, clock_of(*id, source))).collect();
        Cluster { sources, nodes, down: BTreeSet::new(), leader: 1, elapsed: 0, latency: MS }
    }

    fn started(count: u64) -> Cluster {
        let mut cluster = Cluster::new(count);
        cluster.run(2 * SECOND);
        cluster
    }

    fn pass(&mut self, duration: i64) {
        self.elapsed += duration;
        self.sources.values().for_each(|source| source.pass(duration));
    }

    /// All nodes that run ask each other once.
    fn round(&mut self) {
        let running: Vec<NodeId> = self.nodes.keys().copied().filter(|id| !self.down.contains(id)).collect();
        for asking in &running {
            self.conclude_in(*asking, Round::UnderWay);
            for asked in running.iter().filter(|asked| *asked != asking) {
                let asked_us = self.nodes[asking].monotonic_us();
                self.pass(self.latency);
                let reading = self.nodes[asked].reading();
                self.pass(self.latency);
                let answered_us = self.nodes[asking].monotonic_us();
                self.nodes[asking].record(*asked, Some(reading), asked_us, answered_us);
                self.conclude_in(*asking, Round::UnderWay);
            }
            self.conclude(*asking);
        }
    }

    fn conclude(&self, node: NodeId) {
        self.conclude_in(node, Round::Over);
    }

    fn conclude_in(&self, node: NodeId, round: Round) {
        let voters = self.nodes.keys().copied().collect();
        let now = Circumstances { voters, leader: Some(self.leader), leads: node == self.leader, is_confirmed: false };
        self.nodes[&node].conclude(&now, round);
    }

    /// Goes on for a while; what is stamped is applied everywhere.
    fn run(&mut self, duration: i64) {
        let until = self.elapsed + duration;
        while self.elapsed < until {
            self.round();
            if self.nodes[&self.leader].has_begun() {
                let stamp_ms = self.nodes[&self.leader].now_ms();
                self.nodes
                    .iter()
                    .filter(|(id, _)| !self.down.contains(id))
                    .for_each(|(_, node)| node.applied(stamp_ms, 0));
            }
            self.pass(ROUND);
        }
    }

    /// Goes on, looks every 50 ms at the leader's time, and returns how far it was from the truth: least and greatest.
    fn errors_during(&mut self, duration: i64) -> (i64, i64) {
        let until = self.elapsed + duration;
        let (mut least, mut greatest) = (i64::MAX, i64::MIN);
        while self.elapsed < until {
            self.round();
            for _ in 0..ROUND / (50 * MS) {
                let error = self.error();
                (least, greatest) = (least.min(error), greatest.max(error));
                self.pass(50 * MS);
            }
        }
        (least, greatest)
    }

    /// The leader's machine time less the true time.
    fn error(&self) -> i64 {
        self.machine() - (BEGIN + self.elapsed)
    }

    fn machine(&self) -> i64 {
        self.nodes[&self.leader].status().machine_us.expect("machine time is known")
    }

    fn restart(&mut self, node: NodeId, applied_us: i64) {
        let clock = clock_of(node, &self.sources[&node]);
        clock.applied((applied_us / MS) as u64, 0);
        self.nodes.insert(node, clock);
    }

    fn lead(&mut self, node: NodeId) {
        self.leader = node;
        // Raft tells it before the next round.
        self.conclude(node);
    }
}

#[test]
fn clocks_that_are_right_are_followed_exactly() {
    let mut cluster = Cluster::started(3);
    assert_eq!(cluster.errors_during(20 * SECOND), (0, 0));
    assert_eq!(cluster.nodes[&1].status().mode, ClockMode::Agreed);
    cluster.lead(2);
    assert_eq!(cluster.errors_during(20 * SECOND), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_clocks_have_never_agreed_goes_on_through_changes_of_its_leader() {
    let mut cluster = Cluster::new(3);
    cluster.sources[&2].set_wall(3 * SECOND);
    cluster.sources[&3].set_wall(-3 * SECOND);
    cluster.round();
    cluster.nodes[&1].stamp().await.unwrap();
    cluster.run(2 * SECOND);
    let goes_on = |cluster: &mut Cluster, leader: NodeId| {
        let before = cluster.error();
        // Nothing is stamped meanwhile.
        cluster.errors_during(30 * SECOND);
        cluster.lead(leader);
        let lost = before - cluster.error();
        assert!(lost.abs() < 20 * MS, "node {leader}: {lost}");
    };
    goes_on(&mut cluster, 2);
    goes_on(&mut cluster, 3);
    for node in 1..=3 {
        assert_eq!(cluster.nodes[&node].status().mode, ClockMode::Holdover, "node {node}");
    }
    // All processes end; by their machines' monotonic clocks they know how much time has passed.
    let (before, applied) = (cluster.error(), cluster.machine() - 30 * SECOND);
    cluster.pass(10 * SECOND);
    (1..=3).for_each(|node| cluster.restart(node, applied));
    cluster.nodes[&3].stamp().await.unwrap();
    assert!((cluster.error() - before).abs() < 20 * MS, "{} and {before}", cluster.error());
    // The clocks are set right, and are ahead of what there was.
    cluster.sources[&2].set_wall(57 * SECOND);
    cluster.sources[&3].set_wall(63 * SECOND);
    cluster.run(SECOND);
    let error = cluster.error() - 60 * SECOND;
    assert!(error.abs() < 20 * MS, "the first agreement is gone forward to: {error}");
}

#[test]
fn a_leader_400_days_ahead_for_two_seconds_moves_nothing() {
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
fn a_failover_to_a_node_an_hour_behind_or_ahead_is_not_noticed() {
    for offset in [-3600 * SECOND, 3600 * SECOND, -10 * 365 * DAY] {
        let mut cluster = Cluster::started(3);
        cluster.sources[&2].set_wall(offset);
        cluster.run(SECOND);
        cluster.down.insert(1);
        cluster.lead(2);
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-20 * MS <= least && greatest <= 20 * MS, "{offset}: {least} to {greatest}");
        // Two clocks that differ are no majority that agrees.
        assert_eq!(cluster.nodes[&2].status().mode, ClockMode::Holdover);
    }
}

#[test]
fn all_clocks_set_by_a_minute_are_followed_slowly() {
    for step in [60 * SECOND, -60 * SECOND] {
        let mut cluster = Cluster::started(3);
        cluster.sources.values().for_each(|source| source.set_wall(step));
        let mut before = cluster.machine();
        for _ in 0..5000 {
            let from = cluster.elapsed;
            cluster.round();
            cluster.pass(ROUND);
            let (passed, machine) = (cluster.elapsed - from, cluster.machine() - before);
            before += machine;
            // Of the pace itself at most 3 %, and a little for what was learned of it meanwhile.
            assert!((machine - passed).abs() <= passed * 31 / 1000, "{machine} in {passed}");
        }
        assert!((cluster.error() - step).abs() < 10 * MS, "it arrives: {}", cluster.error());
    }
}

#[test]
fn a_leader_whose_clocks_drift_by_5_per_cent_keeps_time() {
    for drift_ppm in [50_000, -50_000] {
        let mut cluster = Cluster::started(3);
        cluster.sources[&1].0.lock().drift_ppm = drift_ppm;
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-50 * MS < least && greatest < 50 * MS, "{least} to {greatest}");
        let (least, greatest) = cluster.errors_during(60 * SECOND);
        assert!(-10 * MS < least && greatest < 10 * MS, "{least} to {greatest}");
        // As the leader of a drifting follower does.
        cluster.lead(2);
        cluster.run(60 * SECOND);
        cluster.lead(1);
        let (least, greatest) = cluster.errors_during(10 * SECOND);
        assert!(-50 * MS < least && greatest < 50 * MS, "{least} to {greatest}");
    }
}

#[test]
fn a_drift_that_turns_round_is_noticed_by_the_next_answers() {
    let mut cluster = Cluster::started(5);
    cluster.sources[&1].set_wall(DAY);
    cluster.sources[&1].0.lock().drift_ppm = 40_000;
    cluster.run(10 * SECOND);
    cluster.sources[&1].0.lock().drift_ppm = -40_000;
    let (least, greatest) = cluster.errors_during(10 * SECOND);
    assert!(-55 * MS < least && greatest < 20 * MS, "{least} to {greatest}");
}

#[test]
fn a_node_alone_follows_its_clock_only_when_that_has_stood() {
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
fn after_a_stop_of_all_nodes_time_is_jumped_to_once_and_never_back() {
    let mut cluster = Cluster::started(3);
    let last_us = BEGIN + cluster.elapsed;
    cluster.pass(DAY);
    cluster.sources[&1].set_wall(400 * DAY);
    (1..=3).for_each(|node| cluster.restart(node, last_us));
    cluster.conclude(1);
    assert!(!cluster.nodes[&1].has_begun(), "its own clock alone says nothing");
    cluster.round();
    let error = cluster.error();
    assert!(error.abs() < 10 * MS, "{error}");
    // Poisoned by a former version: time goes on from there.
    let poisoned_us = BEGIN + cluster.elapsed + 400 * DAY;
    (1..=3).for_each(|node| cluster.restart(node, poisoned_us));
    cluster.run(10 * SECOND);
    let passed = cluster.machine() - poisoned_us;
    assert!((9 * SECOND..11 * SECOND).contains(&passed), "{passed}");
    assert!(cluster.nodes[&1].status().error_us.unwrap() < -399 * DAY);
    // Set back by an administrator: machine time as applied is less than before.
    let right_us = BEGIN + cluster.elapsed;
    cluster.nodes.values().for_each(|node| node.applied((right_us / MS) as u64, 1));
    assert!(cluster.error().abs() < 10 * MS, "{}", cluster.error());
    let (least, greatest) = cluster.errors_during(10 * SECOND);
    assert!(-10 * MS <= least && greatest <= 10 * MS, "{least} to {greatest}");
}

#[test]
fn nodes_that_are_started_again_know_how_much_time_has_passed_whatever_their_clocks_show() {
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
fn a_leader_whose_clock_is_wrong_does_not_begin_in_the_middle_of_what_slow_answers_leave_possible() {
    let mut cluster = Cluster::started(3);
    cluster.sources[&1].set_wall(DAY);
    let last = cluster.machine();
    (1..=3).for_each(|node| cluster.restart(node, last));
    // The others are starting, and look at the question only after 200 ms.
    let asked_us = cluster.nodes[&1].monotonic_us();
    cluster.pass(200 * MS);
    for node in [2, 3] {
        let reading = cluster.nodes[&node].reading();
        cluster.nodes[&1].record(node, Some(reading), asked_us, cluster.nodes[&1].monotonic_us());
    }
    cluster.conclude(1);
    assert!(cluster.error().abs() < 5 * MS, "{}", cluster.error());
}

/// All nodes lose their power for eight hours, and their clocks show nothing of it.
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
fn clocks_that_are_set_right_soon_after_a_start_are_caught_up_with_at_once_when_they_have_stood() {
    for (count, standing) in [(1, 60), (3, 10)] {
        let mut cluster = after_a_power_cut(count);
        cluster.sources.values().for_each(|source| source.set_wall(8 * 3600 * SECOND));
        cluster.run((standing - 2) * SECOND);
        assert_eq!(cluster.nodes[&1].catch_up(), None, "the clocks must stand first");
        cluster.run(4 * SECOND);
        let set = cluster.nodes[&1].catch_up().expect("eight hours behind");
        assert_eq!(set.expected_settings, 0);
        cluster.nodes.values().for_each(|node| node.applied(set.at_ms, 1));
        assert!(cluster.error().abs() < SECOND, "{}", cluster.error());
        assert!(cluster.nodes[&1].status().jumped_us > 7 * 3600 * SECOND);
    }
}

#[test]
fn clocks_that_are_set_later_or_without_a_stop_are_followed_slowly_however_far() {
    let mut long_after = after_a_power_cut(3);
    long_after.run(600 * SECOND);
    for mut cluster in [long_after, Cluster::started(3)] {
        cluster.sources.values().for_each(|source| source.set_wall(8 * 3600 * SECOND));
        cluster.run(20 * SECOND);
        assert_eq!(cluster.nodes[&1].catch_up(), None);
        assert!(cluster.nodes[&1].status().slew_ppm > 0);
    }
}

#[test]
fn what_the_leader_said_of_machine_time_before_it_was_set_does_not_undo_the_setting() {
    for is_old in [false, true] {
        let mut cluster = Cluster::started(3);
        let ahead_us = BEGIN + cluster.elapsed + 400 * DAY;
        cluster.nodes.values().for_each(|node| node.applied((ahead_us / MS) as u64, 0));
        let asked_us = cluster.nodes[&2].monotonic_us();
        let said = cluster.nodes[&1].reading();
        cluster.pass(MS);
        let right_us = BEGIN + cluster.elapsed;
        cluster.nodes.values().for_each(|node| node.applied((right_us / MS) as u64, 1));
        cluster.pass(MS);
        let told = wire::ClockReading::from(said);
        // A version from before settings were told.
        let said = Reading::from(wire::ClockReading { settings: told.settings.filter(|_| !is_old), ..told });
        cluster.nodes[&2].record(1, Some(said), asked_us, cluster.nodes[&2].monotonic_us());
        cluster.conclude(2);
        cluster.lead(2);
        assert!(cluster.error().abs() < 10 * MS, "{}", cluster.error());
    }
}

#[test]
fn a_node_that_hears_of_no_leader_makes_up_for_nothing_more() {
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
fn an_hour_of_jitter_is_no_drift_when_no_clocks_agree_any_more() {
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
fn a_node_that_was_restarted_takes_over_the_time_of_the_others() {
    let mut cluster = Cluster::started(3);
    // Machine time is a minute behind the clocks, and follows slowly.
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

#[test]
fn members_too_old_to_tell_leave_time_to_the_others() {
    let mut cluster = Cluster::new(3);
    for old in [2, 3] {
        cluster.nodes[&1].record(old, None, 0, 1);
    }
    cluster.pass(SECOND);
    cluster.conclude(1);
    assert_eq!((cluster.error(), cluster.nodes[&1].status().mode), (0, ClockMode::Agreed));
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_majority_does_not_agree_goes_on_from_the_last_entry_after_a_while() {
    let mut cluster = Cluster::new(3);
    cluster.restart(1, BEGIN - DAY);
    cluster.down.insert(3);
    cluster.sources[&2].set_wall(DAY);
    cluster.round();
    let stamp = cluster.nodes[&1].stamp().await.unwrap();
    assert_eq!(stamp.at_ms as i64, (BEGIN - DAY) / MS);
    assert_eq!(cluster.nodes[&1].status().mode, ClockMode::Holdover);
    assert!(cluster.nodes[&1].reading().is_provisional, "others are told what it is worth");
    cluster.down.clear();
    cluster.round();
    assert!(cluster.error().abs() < 10 * MS, "{}", cluster.error());
}

proptest! {
    #[test]
    fn while_a_majority_is_right_machine_time_is_right(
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

/// How far a node's machine time is from the true time.
fn error_of(cluster: &Cluster, node: NodeId) -> i64 {
    cluster.nodes[&node].status().machine_us.expect("machine time is known") - (BEGIN + cluster.elapsed)
}

/// Nodes 2 and 3 are started on machines that have forgotten all, after an entry of so long ago; their leader says nothing.
fn without_their_leader(stopped: i64) -> Cluster {
    let mut cluster = Cluster::started(3);
    let last = cluster.machine();
    cluster.down.insert(1);
    cluster.pass(stopped);
    for node in [2, 3] {
        cluster.sources[&node].reboot();
        cluster.restart(node, last);
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn the_leader_of_a_namespace_that_does_not_hear_the_clusters_goes_by_the_clocks() {
    let mut cluster = without_their_leader(DAY);
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);

    // Also if it had to begin before they agreed.
    let mut cluster = without_their_leader(DAY);
    cluster.sources[&3].set_wall(DAY);
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    cluster.sources[&3].set_wall(-DAY);
    for _ in 0..3 {
        cluster.pass(ROUND);
        cluster.round();
    }
    assert!(error_of(&cluster, 2).abs() < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_had_to_guess_believes_another_node_rather_than_clocks_that_were_set() {
    let mut cluster = Cluster::started(3);
    cluster.sources.values().for_each(|source| source.set_wall(DAY));
    cluster.run(SECOND);
    let last = cluster.machine();
    // Node 1 is of no help: it has forgotten all as well, and its clock is off.
    cluster.down = [3].into();
    cluster.sources[&1].set_wall(DAY);
    for node in [1, 2] {
        cluster.sources[&node].reboot();
        cluster.restart(node, last);
    }
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    cluster.down = [1].into();
    for _ in 0..4 {
        cluster.pass(ROUND);
        cluster.round();
        assert!(error_of(&cluster, 2).abs() < 100 * MS, "{}", error_of(&cluster, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_to_guess_goes_on_from_the_last_entry_of_any_group() {
    let mut cluster = without_their_leader(DAY);
    cluster.sources[&3].set_wall(DAY);
    cluster.round();
    let last_ms = ((BEGIN + DAY) / MS) as u64;
    cluster.nodes[&2].applied_in_namespace(last_ms, 0);
    assert_eq!(cluster.nodes[&2].stamp().await.unwrap().at_ms, last_ms);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_reaches_no_majority_stamps_only_if_it_knows_how_much_time_has_passed() {
    let mut cluster = without_their_leader(DAY);
    cluster.conclude(2);
    assert!(cluster.nodes[&2].stamp().await.is_none(), "a delay that began a day ago would be over at once");
    cluster.round();
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);

    // Only its process ends.
    cluster.round();
    cluster.pass(SECOND);
    cluster.restart(2, BEGIN);
    cluster.conclude(2);
    cluster.nodes[&2].stamp().await.unwrap();
    assert!(error_of(&cluster, 2).abs() < 5 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_raft_confirms_goes_on_although_no_clock_answers_in_time() {
    let cluster = without_their_leader(DAY);
    for is_confirmed in [false, true] {
        let now = Circumstances { voters: [1, 2, 3].into(), leader: Some(2), leads: true, is_confirmed };
        cluster.nodes[&2].conclude(&now, Round::Over);
        assert_eq!(cluster.nodes[&2].stamp().await.is_some(), is_confirmed);
    }
}

#[test]
fn a_node_that_does_not_know_machine_time_yet_does_not_tell_its_own_clock_for_it() {
    let mut cluster = without_their_leader(SECOND);
    cluster.sources[&2].set_wall(200 * DAY);
    cluster.round();
    let told_us = cluster.nodes[&2].now_ms() as i64 * MS;
    assert!(!cluster.nodes[&2].has_begun() && (told_us - BEGIN - cluster.elapsed).abs() < 2 * SECOND);
}

#[test]
fn a_node_does_not_go_on_making_up_for_an_error_because_its_leader_did_when_it_was_last_heard() {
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
