//! What this node knows about the archive's progress, and the metrics that report it.

use std::collections::BTreeMap;
use std::sync::Arc;

use dwell_backup::GroupStatus;
use dwell_consensus::clock::ClusterClock;
use dwell_consensus::types::GroupId;
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1;
use parking_lot::Mutex;
use prometheus::{IntCounter, Registry};
use tokio::time::Instant;

use super::error::ArchiveError;

/// A recurring task, whose error is reported until it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    Session,
    Log(GroupId),
    Base(GroupId),
    Retention,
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
    /// The groups that this node leads, and since when.
    led: BTreeMap<GroupId, Instant>,
    errors: BTreeMap<Task, String>,
    /// Counts this node's own changes to `statuses`.
    version: u64,
}

impl Progress {
    pub fn register(clock: ClusterClock, registry: &Registry) -> prometheus::Result<Progress> {
        let help = "Gaps in the archive that this node found, where log entries were purged before their upload.";
        let progress = Progress {
            gaps: registry.counter("dwell_archive_gaps_total", help)?,
            uploaded_bytes: registry.counter("dwell_archive_uploaded_bytes_total", "Bytes sent to the archive.")?,
            errors: registry.counter("dwell_archive_errors_total", "Failed attempts to update the archive.")?,
            clock,
            state: Arc::default(),
        };
        let help = "Age of the oldest recovery point among the namespaces that this node leads. 0 without an archive.";
        let scraped = progress.clone();
        registry.gauge_fn("dwell_archive_lag_seconds", help, move || scraped.summary().lag_ms as f64 / 1000.0)?;
        Ok(progress)
    }

    pub fn set_leads(&self, group_id: GroupId, leads: bool) {
        let mut state = self.state.lock();
        if leads {
            state.led.entry(group_id).or_insert_with(Instant::now);
        } else {
            state.led.remove(&group_id);
            state.errors.remove(&Task::Base(group_id));
        }
    }

    pub fn leads(&self, group_id: GroupId) -> bool {
        self.state.lock().led.contains_key(&group_id)
    }

    /// Stops reporting the lag and errors of a replica. Its status is kept, because a restore may need it.
    pub fn forget_replica(&self, group_id: GroupId) {
        self.set_leads(group_id, false);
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

    /// Adopts the statuses that are ahead of this node's.
    pub fn merge(&self, statuses: impl Iterator<Item = GroupStatus>) {
        let mut state = self.state.lock();
        for status in statuses {
            let known = state.statuses.entry(status.group_id).or_insert(status);
            if (status.index, status.recovery_point_ms) > (known.index, known.recovery_point_ms) {
                *known = status;
            }
        }
    }

    pub fn retain(&self, is_kept: impl Fn(GroupId) -> bool) {
        self.state.lock().statuses.retain(|group_id, _| is_kept(*group_id));
    }

    pub fn version(&self) -> u64 {
        self.state.lock().version
    }

    pub fn statuses(&self) -> Vec<GroupStatus> {
        self.state.lock().statuses.values().copied().collect()
    }

    /// Records the outcome of a task. Only the first of consecutive errors is logged.
    pub fn report(&self, task: Task, error: Option<ArchiveError>) {
        let Some(error) = error else {
            self.state.lock().errors.remove(&task);
            return;
        };
        self.errors.inc();
        if self.state.lock().errors.insert(task, error.to_string()).is_none() {
            tracing::warn!(?task, %error, "failed to update the archive; retrying");
        }
    }

    pub fn summary(&self) -> v1::ArchiveStatus {
        let now_ms = self.clock.now_ms();
        let state = self.state.lock();
        let point_ms = |group_id: &GroupId| state.statuses.get(group_id).map(|status| status.recovery_point_ms);
        let lags = state.led.iter().map(|(group_id, since)| match point_ms(group_id) {
            Some(point_ms) => now_ms.saturating_sub(point_ms) as i64,
            None => since.elapsed().as_millis() as i64,
        });
        let lag_ms = lags.max().unwrap_or(0);
        let recovery_point_ms = state.led.keys().map(point_ms).min().flatten().map(|point_ms| point_ms as i64);
        let error = state.errors.values().next().cloned().unwrap_or_default();
        v1::ArchiveStatus { recovery_point_ms, lag_ms, error, gaps: self.gaps.get() }
    }
}
