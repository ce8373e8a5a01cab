//! Samples the queues of all replicas on this node. Followers sample too, so a new leader already has the last hour.

use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::types::GroupId;
use dwell_machine::{Vitals, VitalsScan};
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1::{self, QueueStatus, WaitCause};
use parking_lot::Mutex;
use prometheus::Registry;
use rustc_hash::{FxHashMap, FxHashSet};
use tokio::time::Instant;

use super::assessment::Assessment;
use super::series::{RETENTION_MS, Sample, Series};
use crate::namespaces::completeness;
use crate::namespaces::replica_health::ReplicaHealth;

/// The pause between two rounds of samples.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause between attempts to take a first sample, without which a replica has no rates.
const FIRST_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The time after a node's start during which it makes those attempts between rounds.
const STARTUP_PERIOD: Duration = Duration::from_secs(45);
/// The time between the samples that are kept, unless the node has too many.
const SLOT_MS_MIN: u64 = 15_000;
/// The maximum number of samples on a node, besides two per queue. They use 8 MB, and at most as much again in spare
/// capacity.
const SAMPLES_MAX: usize = 100_000;
/// The maximum wait for one read, so that a stalled replica does not stop the sampling of the others.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of unapplied log entries above which a replica is not sampled, because its state is not current.
const LAG_MAX: u64 = 1000;
/// The number of rounds between two searches for stalled and failing queues.
const ROUNDS_PER_SEARCH: u64 = 6;
/// The maximum number of alarms in a namespace.
const ALARMS_MAX: usize = 100;

/// A queue that was stalled or failing when its leader last searched all queues.
#[derive(Debug, Clone)]
pub struct Alarm {
    pub queue: String,
    pub status: QueueStatus,
    pub cause: WaitCause,
}

/// The reason that a push queue is not being pushed, if there is one.
pub type PushProblem = Arc<Mutex<Option<String>>>;

/// The recent samples of the queues on this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct QueueMonitor(Arc<Mutex<Samples>>);

#[derive(Default)]
struct Samples {
    replicas: FxHashMap<GroupId, ReplicaSamples>,
    /// The number of times that the slots have been doubled to stay within [`SAMPLES_MAX`].
    doublings: u32,
    push_problems: FxHashMap<(GroupId, u64), Weak<Mutex<Option<String>>>>,
}

#[derive(Default)]
struct ReplicaSamples {
    /// The applied log index at the start of the last complete round.
    applied_index: Option<u64>,
    queues: FxHashMap<u64, Series>,
    alarms: Vec<Alarm>,
}

impl QueueMonitor {
    /// Assesses a queue of `group`, given its current vitals.
    pub fn assess(&self, group: &Group, vitals: Vitals) -> Assessment {
        let now_ms = group.clock.now_ms();
        let current = Sample::new(&vitals, now_ms);
        let activity = self.0.lock().series(group.group_id, vitals.id).map(|series| series.activity(&current));
        let activity = activity.unwrap_or_else(|| Series::new(&vitals, now_ms).activity(&current));
        let push_problem = self.0.lock().push_problems.get(&(group.group_id, vitals.id)).and_then(Weak::upgrade);
        Assessment { vitals, activity, now_ms, push_problem: push_problem.and_then(|it| it.lock().clone()) }
    }

    /// Returns the most harmful alarms of a namespace. There are none unless this node is its leader.
    pub fn alarms(&self, group_id: GroupId) -> Vec<Alarm> {
        self.0.lock().replicas.get(&group_id).map(|replica| replica.alarms.clone()).unwrap_or_default()
    }

    /// Returns an empty problem, which is part of a queue's assessment until it is dropped or replaced.
    pub fn track_push(&self, group_id: GroupId, queue_id: u64) -> PushProblem {
        let problem = PushProblem::default();
        self.0.lock().push_problems.insert((group_id, queue_id), Arc::downgrade(&problem));
        problem
    }

    /// Registers the metric that counts push problems.
    pub fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        let samples = self.0.clone();
        let help = "Push queues that this node leads but cannot push. `dwell queue describe` shows the reason.";
        registry.gauge_fn("dwell_push_queues_stopped", help, move || {
            samples.lock().push_problems.values().filter_map(Weak::upgrade).filter(|it| it.lock().is_some()).count()
                as f64
        })
    }

    /// Returns a queue's samples of the last hour, followed by its current vitals.
    pub fn samples(&self, group: &Group, vitals: &Vitals) -> Vec<v1::QueueSample> {
        let samples = self.0.lock();
        let now_ms = group.clock.now_ms();
        let series = samples.series(group.group_id, vitals.id).cloned().unwrap_or_else(|| Series::new(vitals, now_ms));
        series.ending_with(Sample::new(vitals, now_ms), samples.slot_ms())
    }

    /// Samples the replicas that `groups` returns. Never returns.
    pub async fn run(self, groups: impl Fn() -> Vec<Group>, health: ReplicaHealth) {
        let started = Instant::now();
        let mut next_round = started + INTERVAL;
        let mut rounds: u64 = 0;
        loop {
            tokio::time::sleep(if started.elapsed() < STARTUP_PERIOD { FIRST_SAMPLE_INTERVAL } else { INTERVAL }).await;
            let is_round = Instant::now() >= next_round;
            let mut hosted = FxHashSet::default();
            for group in groups() {
                hosted.insert(group.group_id);
                let is_due = is_round || !self.0.lock().has_sampled(group.group_id);
                let index = group.progress().known_committed_index().saturating_sub(LAG_MAX);
                if is_due && completeness::check(&group, &health, index).is_ok() && self.sample(&group).await.is_none()
                {
                    tracing::debug!(group = ?group.group_id, "could not sample the queues of a replica");
                }
                if is_round && rounds.is_multiple_of(ROUNDS_PER_SEARCH) {
                    self.update_alarms(&group).await;
                }
                tokio::task::coop::consume_budget().await;
            }
            if is_round {
                let mut samples = self.0.lock();
                samples.replicas.retain(|group_id, _| hosted.contains(group_id));
                samples.push_problems.retain(|_, problem| problem.strong_count() > 0);
                samples.fit(SAMPLES_MAX);
                next_round = Instant::now() + INTERVAL;
                rounds += 1;
            }
        }
    }

    /// Takes one sample of each queue of a replica. Returns `None` if a read fails.
    async fn sample(&self, group: &Group) -> Option<()> {
        let applied_index = Some(group.progress().last_applied()?.index);
        if self.update(group, |replica, _, _| replica.applied_index == applied_index) {
            self.update(group, |replica, now_ms, slot_ms| {
                replica.queues.values_mut().for_each(|series| series.repeat(now_ms, slot_ms));
            });
            return Some(());
        }
        let mut rest =
            Some(VitalsScan { prefix: String::new(), after: None, limit: usize::MAX, finds_obstacles: false });
        let mut existing = FxHashSet::default();
        while let Some(scan) = rest {
            let page;
            (page, rest) = read_page(group, scan).await?;
            existing.extend(page.iter().map(|vitals| vitals.id));
            self.update(group, |replica, now_ms, slot_ms| replica.record(&page, now_ms, slot_ms));
        }
        self.update(group, |replica, _, _| {
            replica.queues.retain(|id, _| existing.contains(id));
            replica.applied_index = applied_index;
        });
        Some(())
    }

    /// Replaces a replica's alarms. If a read fails, the previous ones remain.
    async fn update_alarms(&self, group: &Group) {
        let is_leader = group.status().leader_id == Some(group.node_id);
        let found = if is_leader { self.find_alarms(group).await } else { Some(Vec::new()) };
        if let Some(alarms) = found {
            self.update(group, |replica, _, _| replica.alarms = alarms);
        }
    }

    /// Assesses every queue of a replica, because a scrape assesses only those that it exports.
    async fn find_alarms(&self, group: &Group) -> Option<Vec<Alarm>> {
        let mut alarms = Vec::new();
        let mut rest =
            Some(VitalsScan { prefix: String::new(), after: None, limit: usize::MAX, finds_obstacles: true });
        while let Some(scan) = rest {
            let page;
            (page, rest) = read_page(group, scan).await?;
            add_alarms(&mut alarms, page.into_iter().map(|vitals| self.assess(group, vitals)));
        }
        Some(alarms)
    }

    /// Calls `change` with a replica's samples, the cluster time and the slot width.
    fn update<T>(&self, group: &Group, change: impl FnOnce(&mut ReplicaSamples, u64, u64) -> T) -> T {
        let mut samples = self.0.lock();
        let slot_ms = samples.slot_ms();
        change(samples.replicas.entry(group.group_id).or_default(), group.clock.now_ms(), slot_ms)
    }
}

/// Returns the next vitals and the rest of the scan, or `None` if the read fails.
async fn read_page(group: &Group, scan: VitalsScan) -> Option<(Vec<Vitals>, Option<VitalsScan>)> {
    let read =
        group.reads().read_rows(Consistency::Stale, move |machine, store| machine.scan_vitals(store, &scan, |_| true));
    tokio::time::timeout(READ_TIMEOUT, read).await.ok()?.ok()?.ok()
}

/// Adds the stalled and failing queues to `alarms`, and keeps the [`ALARMS_MAX`] most harmful ones.
fn add_alarms(alarms: &mut Vec<Alarm>, queues: impl Iterator<Item = Assessment>) {
    for queue in queues {
        let (status, cause) = queue.verdict();
        if matches!(status, QueueStatus::Stalled | QueueStatus::Failing) {
            alarms.push(Alarm { queue: queue.vitals.name, status, cause });
        }
    }

    alarms.sort_by_key(|alarm| alarm.status.harm_rank());
    alarms.truncate(ALARMS_MAX);
}

impl ReplicaSamples {
    fn record(&mut self, queues: &[Vitals], now_ms: u64, slot_ms: u64) {
        for vitals in queues {
            let series = self.queues.entry(vitals.id).or_insert_with(|| Series::new(vitals, now_ms));
            series.push(Sample::new(vitals, now_ms), slot_ms);
        }
    }
}

impl Samples {
    fn slot_ms(&self) -> u64 {
        SLOT_MS_MIN << self.doublings
    }

    /// Returns whether a replica has samples. It may have had no queues while it was replaying its log.
    fn has_sampled(&self, group_id: GroupId) -> bool {
        self.replicas.get(&group_id).is_some_and(|replica| !replica.queues.is_empty())
    }

    fn series(&self, group_id: GroupId, queue_id: u64) -> Option<&Series> {
        self.replicas.get(&group_id)?.queues.get(&queue_id)
    }

    fn count(&self) -> usize {
        self.replicas.values().flat_map(|replica| replica.queues.values()).map(Series::extra_samples).sum()
    }

    /// Widens the slots until at most `count_max` samples remain, or narrows them if there is ample room.
    fn fit(&mut self, count_max: usize) {
        if self.doublings > 0 && self.count() < count_max / 4 {
            self.doublings -= 1;
        }
        while self.slot_ms() < RETENTION_MS && self.count() > count_max {
            self.doublings += 1;
            let slot_ms = self.slot_ms();
            let all = self.replicas.values_mut().flat_map(|replica| replica.queues.values_mut());
            all.for_each(|series| series.thin(slot_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_queues_do_not_crowd_out_the_alarm_of_a_stalled_one() {
        let healthy = Vitals { stalled_after_ms: 1000, ..Vitals::default() };
        let failing = Vitals { has_failing_schedule: true, ..healthy.clone() };
        let stalled = Vitals { stalled_retries: 1, ..healthy.clone() };
        let assess = |vitals| Assessment { vitals, activity: Default::default(), now_ms: 0, push_problem: None };

        let mut alarms = Vec::new();
        add_alarms(&mut alarms, [healthy].into_iter().map(assess));
        assert!(alarms.is_empty());

        add_alarms(&mut alarms, vec![failing; ALARMS_MAX].into_iter().map(assess));
        add_alarms(&mut alarms, [stalled].into_iter().map(assess));
        assert_eq!((alarms.len(), alarms[0].status), (ALARMS_MAX, QueueStatus::Stalled));
    }

    #[test]
    fn many_busy_queues_lower_the_resolution_until_they_are_idle() {
        let mut samples = Samples::default();
        let mut queues: Vec<_> = (0..20).map(|id| Vitals { id, ..Vitals::default() }).collect();
        for now_ms in (0..3 * RETENTION_MS).step_by(5000) {
            queues.iter_mut().for_each(|queue| queue.totals.published = now_ms.min(RETENTION_MS));
            let slot_ms = samples.slot_ms();
            samples.replicas.entry(GroupId::default()).or_default().record(&queues, now_ms, slot_ms);
            samples.fit(500);
            assert!(samples.count() <= 500);
        }
        assert_eq!((samples.count(), samples.slot_ms()), (0, SLOT_MS_MIN));
    }

    #[test]
    fn a_restarted_replica_awaits_its_first_sample_until_it_has_rates() {
        let mut samples = Samples::default();
        let group_id = GroupId::default();
        let mut queue = Vitals::default();
        for found in [Vec::new(), vec![queue.clone()]] {
            assert!(!samples.has_sampled(group_id));
            samples.replicas.entry(group_id).or_default().record(&found, RETENTION_MS, SLOT_MS_MIN);
        }
        queue.totals.published = 7;
        let activity = samples.series(group_id, queue.id).unwrap().activity(&Sample::new(&queue, RETENTION_MS + 1000));
        assert_eq!((samples.has_sampled(group_id), activity.rates.unwrap().published), (true, 7.0));
    }
}
