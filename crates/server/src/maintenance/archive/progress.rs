//! This node's view of the archive's progress, and the metrics that report it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use dwell_backup::GroupStatus;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::types::GroupId;
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1;
use dwell_transport::logging::Outage;
use parking_lot::Mutex;
use prometheus::{IntCounter, Registry};
use tokio::time::Instant;

use super::error::ArchiveError;

/// A recurring task, whose error is reported until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Session,
    Ownership,
    Log(GroupId),
    Base(GroupId),
    Retention,
}

impl fmt::Display for Task {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Task::Session => formatter.write_str("session"),
            Task::Ownership => formatter.write_str("ownership"),
            Task::Log(group_id) => write!(formatter, "log of group {group_id}"),
            Task::Base(group_id) => write!(formatter, "base of group {group_id}"),
            Task::Retention => formatter.write_str("retention"),
        }
    }
}

/// The progress of all Raft groups. Cheap to clone.
#[derive(Clone)]
pub struct Progress {
    pub gaps: IntCounter,
    pub uploaded_bytes: IntCounter,
    errors: IntCounter,
    clock: ClusterClock,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    statuses: BTreeMap<GroupId, GroupStatus>,
    /// The statuses that are known to be in the store. Only these are visible to a restore.
    stored: BTreeMap<GroupId, GroupStatus>,
    /// The cluster time at which the other nodes' statuses were last read.
    read_ms: u64,
    /// Whether a replica is waiting for news from the other nodes.
    wants_read: bool,
    /// Whether each of this node's replicas leads, and since when that has been so.
    replicas: BTreeMap<GroupId, (bool, Instant)>,
    /// The latest error of each task that is failing.
    errors: BTreeMap<Task, (String, Outage)>,
    /// Counts this node's own changes to `statuses`.
    version: u64,
}

impl State {
    fn point_ms(&self, group_id: GroupId) -> Option<u64> {
        self.stored.get(&group_id).map(|status| status.recovery_point_ms)
    }

    /// Returns the age of a replica's recovery point. A follower knows it only as of its last read.
    fn lag_ms(&self, group_id: GroupId, now_ms: u64) -> Option<u64> {
        let &(leads, since) = self.replicas.get(&group_id)?;
        let seen_ms = if leads { now_ms } else { self.read_ms.min(now_ms) };
        Some(match self.point_ms(group_id) {
            Some(point_ms) => seen_ms.saturating_sub(point_ms),
            None => since.elapsed().as_millis() as u64,
        })
    }

    /// Returns an error if a group that this node leads lags by more than `lag_max`. A new leader gets that long to learn
    /// and advance the recovery point.
    fn lag_error(&self, now_ms: u64, lag_max: Duration) -> Option<ArchiveError> {
        let mut settled = self.replicas.iter().filter(|(_, (leads, since))| *leads && since.elapsed() > lag_max);
        settled.find_map(|(group_id, _)| {
            let Some(point_ms) = self.point_ms(*group_id) else { return Some(ArchiveError::FirstBase) };
            let lag = Duration::from_millis(now_ms.saturating_sub(point_ms));
            (lag > lag_max).then_some(ArchiveError::Behind { lag_max })
        })
    }

    fn merge(&mut self, status: GroupStatus) {
        for statuses in [&mut self.statuses, &mut self.stored] {
            let known = statuses.entry(status.group_id).or_insert(status);
            if (status.index, status.recovery_point_ms) > (known.index, known.recovery_point_ms) {
                *known = status;
            }
        }
    }
}

impl Progress {
    pub fn register(clock: ClusterClock, registry: &Registry) -> prometheus::Result<Progress> {
        let help = "Gaps in the archive that this node found, where log entries were purged early or lost.";
        let progress = Progress {
            gaps: registry.counter("dwell_archive_gaps_total", help)?,
            uploaded_bytes: registry.counter("dwell_archive_uploaded_bytes_total", "Bytes sent to the archive.")?,
            errors: registry.counter("dwell_archive_errors_total", "Failed attempts to update the archive.")?,
            clock,
            state: Arc::default(),
        };
        let help = "Age of the oldest recovery point among the namespaces that this node hosts. 0 without an archive.";
        let scraped = progress.clone();
        registry.gauge_fn("dwell_archive_lag_seconds", help, move || scraped.lag_ms() as f64 / 1000.0)?;
        Ok(progress)
    }

    pub fn set_leads(&self, group_id: GroupId, leads: bool) {
        let mut state = self.state.lock();
        if state.replicas.get(&group_id).is_none_or(|(led, _)| *led != leads) {
            state.replicas.insert(group_id, (leads, Instant::now()));
            state.errors.remove(&Task::Base(group_id));
            state.wants_read = true;
        }
    }

    pub fn leads(&self, group_id: GroupId) -> bool {
        self.state.lock().replicas.get(&group_id).is_some_and(|(leads, _)| *leads)
    }

    /// Stops reporting the lag and errors of a replica. Its status is kept, because a restore may need it.
    pub fn forget_replica(&self, group_id: GroupId) {
        self.state.lock().replicas.remove(&group_id);
        self.report(Task::Base(group_id), None);
        self.report(Task::Log(group_id), None);
    }

    /// Returns the highest index that is known to be archived.
    pub fn index(&self, group_id: GroupId) -> Option<u64> {
        self.state.lock().statuses.get(&group_id).map(|status| status.index)
    }

    /// Records that a group is archived up to `index`, and its new recovery point, if there is one.
    pub fn record(&self, group_id: GroupId, index: u64, recovery_point_ms: Option<u64>) {
        let mut state = self.state.lock();
        let known = state.statuses.get(&group_id).copied();
        if let Some(recovery_point_ms) = recovery_point_ms.or(known.map(|known| known.recovery_point_ms))
            && known.is_none_or(|known| known.index <= index)
        {
            state.statuses.insert(group_id, GroupStatus { group_id, index, recovery_point_ms });
            state.version += 1;
        }
    }

    /// Adopts statuses that are in the store. `read_ms` is the cluster time at which they were read, unless this node
    /// wrote them.
    pub fn merge(&self, statuses: impl IntoIterator<Item = GroupStatus>, read_ms: Option<u64>) {
        let mut state = self.state.lock();
        state.read_ms = read_ms.unwrap_or(state.read_ms);
        for status in statuses {
            state.merge(status);
        }
    }

    /// Asks for the other nodes' statuses to be read soon.
    pub fn request_read(&self) {
        self.state.lock().wants_read = true;
    }

    pub fn take_read_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().wants_read)
    }

    pub fn retain(&self, is_kept: impl Fn(GroupId) -> bool) {
        let mut state = self.state.lock();
        state.statuses.retain(|group_id, _| is_kept(*group_id));
        state.stored.retain(|group_id, _| is_kept(*group_id));
    }

    pub fn version(&self) -> u64 {
        self.state.lock().version
    }

    pub fn statuses(&self) -> Vec<GroupStatus> {
        self.state.lock().statuses.values().copied().collect()
    }

    /// Records the outcome of a task. Logs the first of consecutive errors, and one warning if they last.
    pub fn report(&self, task: Task, error: Option<ArchiveError>) {
        let Some(error) = error else {
            self.state.lock().errors.remove(&task);
            return;
        };
        self.errors.inc();

        let mut state = self.state.lock();
        let (latest, outage) = state.errors.entry(task).or_insert_with(|| {
            tracing::info!(%task, %error, "failed to update the archive; retrying");
            (String::new(), Outage::begin())
        });
        *latest = error.to_string();
        if outage.should_warn() {
            tracing::warn!(%task, %error, "still cannot update the archive; retrying");
        }
    }

    /// Returns the largest lag of any replica. Followers count, because their group may have no leader that archives.
    fn lag_ms(&self) -> u64 {
        let now_ms = self.clock.now_ms();
        let state = self.state.lock();
        state.replicas.keys().filter_map(|group_id| state.lag_ms(*group_id, now_ms)).max().unwrap_or(0)
    }

    /// Returns the progress of the groups that this node leads. A lag above `lag_max` counts as an error, because a store
    /// that is slow or hangs causes no other.
    pub fn summary(&self, lag_max: Duration) -> v1::ArchiveStatus {
        let now_ms = self.clock.now_ms();
        let state = self.state.lock();
        let led = || state.replicas.iter().filter(|(_, (leads, _))| *leads).map(|(group_id, _)| *group_id);
        let lag_ms = led().filter_map(|group_id| state.lag_ms(group_id, now_ms)).max().unwrap_or(0) as i64;
        let recovery_point_ms =
            led().map(|group_id| state.point_ms(group_id)).min().flatten().map(|at_ms| at_ms as i64);
        let error = match state.errors.values().next() {
            Some((error, _)) => error.clone(),
            None => state.lag_error(now_ms, lag_max).map(|error| error.to_string()).unwrap_or_default(),
        };
        v1::ArchiveStatus { recovery_point_ms, lag_ms, error, gaps: self.gaps.get() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_counts_from_the_stored_recovery_point_on_leaders_and_followers() {
        let mut state = State { read_ms: 700, ..State::default() };
        let stored = GroupStatus { group_id: 1, index: 5, recovery_point_ms: 100 };
        state.merge(stored);
        state.statuses.insert(1, GroupStatus { recovery_point_ms: 999, ..stored });
        for (leads, lag_ms) in [(true, 900), (false, 600)] {
            state.replicas.insert(1, (leads, Instant::now()));
            assert_eq!(state.lag_ms(1, 1000), Some(lag_ms));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_is_behind_once_it_has_had_time_to_catch_up() {
        let lag_max = Duration::from_secs(20);
        let mut state = State::default();
        state.merge(GroupStatus { group_id: 1, index: 5, recovery_point_ms: 1000 });
        state.replicas.insert(1, (true, Instant::now()));
        assert!(state.lag_error(60_000, lag_max).is_none());

        tokio::time::advance(2 * lag_max).await;
        assert!(matches!(state.lag_error(60_000, lag_max), Some(ArchiveError::Behind { .. })));
        assert!(state.lag_error(21_000, lag_max).is_none());

        state.stored.clear();
        assert!(matches!(state.lag_error(21_000, lag_max), Some(ArchiveError::FirstBase)));
    }
}
