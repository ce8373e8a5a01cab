//! Measures a node's disk usage, keeps compaction within the free space, and reclaims space when little remains.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::maintenance::reclaim::{reclaim, reclaim_deleted_backlog, shrink_for_follower};
use dwell_consensus::runtime::blocking;
use dwell_storage::data_directory::{DataDirectory, Space};
use dwell_storage::state::{CompactionPlan, StateError, StateResources};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::disk_budget::DiskBudget;
use super::metrics::WatermarkMetrics;

/// The minimum interval between scans of the data directory.
const COUNTING_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The interval between scans of the data directory, as a multiple of the scan duration. Scans can be slow, because a
/// thousand Raft groups use ten thousand files.
const COUNTING_SHARE: u32 = 1000;
const COUNTING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The interval between compaction plans while the disk has [`AMPLE_BYTES`] of headroom.
const PLANNING_INTERVAL_MAX: Duration = Duration::from_secs(2);
const PLANNING_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The interval between compaction plans at other times, as a multiple of the time that a plan takes.
const PLANNING_SHARE: u32 = 20;
/// More than a node can write in [`PLANNING_INTERVAL_MAX`].
const AMPLE_BYTES: u64 = 4 << 30;
/// The pause between attempts to reclaim disk space.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(2);
/// How long reclaiming continues after there is enough space again, so that it completes a large deletion.
const RECLAIM_LINGER: Duration = Duration::from_secs(60);
/// The pause between searches for deleted backlogs.
const BACKLOG_INTERVAL: Duration = Duration::from_secs(30);
/// The pause between attempts to help followers whose disks are critically low.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum interval between warnings about failures to reclaim space.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Space usage on the disk that holds the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// The bytes available to this process.
    pub free_bytes: u64,
    /// The space used by the node's data.
    pub taken: Space,
}

/// The latest measurements of a node's disk, and the tasks that act on them. None of the tasks completes.
#[derive(Default)]
pub(super) struct Disk {
    /// `None` while the free space is unknown.
    budget: Mutex<Option<DiskBudget>>,
    taken: Mutex<Space>,
    compaction_bytes: AtomicU64,
    reclaim_until: Mutex<Option<Instant>>,
}

impl Disk {
    pub fn space(&self) -> DiskSpace {
        DiskSpace { free_bytes: self.budget.lock().map_or(0, |budget| budget.free_bytes), taken: *self.taken.lock() }
    }

    /// Completes `budget` with the claims of the stores, and records it.
    pub fn update(&self, budget: DiskBudget, state: &StateResources, system: &Group) -> DiskBudget {
        // The scan also counts the log files that await reuse.
        let log_bytes = system.logs().used_bytes().max(self.taken.lock().log_bytes);
        let budget = DiskBudget {
            unflushed_bytes: state.unflushed_bytes(),
            compaction_bytes: self.compaction_bytes.load(Ordering::Relaxed),
            log_bytes: system.logs().idle_bytes().saturating_sub(log_bytes),
            log_cleanup_bytes: system.logs().cleanup_bytes(),
            ..budget
        };
        *self.budget.lock() = Some(budget);
        if budget.needs_reclaim() {
            *self.reclaim_until.lock() = Some(Instant::now() + RECLAIM_LINGER);
        }
        budget
    }

    pub fn needs_shorter_log(&self) -> bool {
        self.budget.lock().is_some_and(|budget| budget.needs_shorter_log())
    }

    fn is_reclaiming(&self) -> bool {
        self.reclaim_until.lock().is_some_and(|until| Instant::now() < until)
    }

    /// Measures the size of the node's data periodically.
    pub async fn count(&self, data_directory: &Path, metrics: &WatermarkMetrics) {
        loop {
            let directory = DataDirectory::new(data_directory);
            let began = Instant::now();
            if let Ok(counted) = blocking::offload(move || directory.space()).await {
                metrics.set_disk_usage(&counted);
                *self.taken.lock() = counted;
            }
            let pause = began.elapsed() * COUNTING_SHARE;
            tokio::time::sleep(pause.clamp(COUNTING_INTERVAL_MIN, COUNTING_INTERVAL_MAX)).await;
        }
    }

    /// Measures what compaction needs, and limits it to what is free.
    pub async fn plan_compactions(&self, state: &StateResources, system: &Group, groups: impl Fn() -> Vec<Group>) {
        loop {
            let began = Instant::now();
            let budget = *self.budget.lock();
            let room_bytes = budget.map_or(u64::MAX, |budget| budget.compaction_room_bytes());
            let is_reclaiming = self.is_reclaiming() || has_critical_peer(system);
            let state = state.clone();
            let readers = groups().iter().map(|it| it.reader.clone()).collect::<Vec<_>>();
            let planned = blocking::offload(move || {
                let plan = CompactionPlan::measure(&state, &readers)?;
                Ok::<_, StateError>((plan.reserve_bytes(), plan.apply(room_bytes, is_reclaiming)))
            });
            let mut is_urgent = is_reclaiming || budget.is_some_and(|budget| budget.headroom_bytes() < AMPLE_BYTES);
            let applied = planned.await.map(|planned| {
                let (reserve_bytes, applied) = planned?;
                self.compaction_bytes.store(reserve_bytes, Ordering::Relaxed);
                applied
            });
            match applied {
                Ok(Ok(is_busy)) => is_urgent |= is_busy,
                Ok(Err(error)) => tracing::warn!(%error, "failed to adjust compaction to the free disk space"),
                Err(error) => tracing::warn!(%error, "failed to plan compactions"),
            }
            let pause = if is_urgent { began.elapsed() * PLANNING_SHARE } else { PLANNING_INTERVAL_MAX };
            tokio::time::sleep(pause.clamp(PLANNING_INTERVAL_MIN, PLANNING_INTERVAL_MAX)).await;
        }
    }

    /// Reclaims space whenever the free space is near the watermark.
    pub async fn reclaim_when_low(&self, groups: impl Fn() -> Vec<Group>) {
        let mut warned_at: Option<Instant> = None;
        loop {
            if self.is_reclaiming()
                && let Err(error) = reclaim(&groups()).await
                && warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            {
                warned_at = Some(Instant::now());
                tracing::warn!(%error, "low disk space: failed to reclaim unused space");
            }
            tokio::time::sleep(RECLAIM_INTERVAL).await;
        }
    }
}

/// Frees the space of backlogs that were consumed or purged. Never completes.
pub(super) async fn reclaim_deleted_backlogs(groups: impl Fn() -> Vec<Group>) {
    loop {
        tokio::time::sleep(BACKLOG_INTERVAL).await;
        for group in groups() {
            if let Err(error) = reclaim_deleted_backlog(&group).await {
                tracing::debug!(group_id = group.group_id, %error, "failed to free the space of a deleted backlog");
            }
        }
    }
}

/// Prepares small snapshots for the followers whose disks are critically low. Never completes.
pub(super) async fn help_followers(system: &Group, groups: impl Fn() -> Vec<Group>) {
    loop {
        tokio::time::sleep(FOLLOWER_INTERVAL).await;
        if !has_critical_peer(system) {
            continue;
        }
        for group in groups() {
            let leads = group.leadership.borrow().is_local;
            if leads
                && group.health().room_for_entries().is_any_lacking()
                && let Err(error) = shrink_for_follower(&group).await
            {
                tracing::debug!(group_id = group.group_id, %error, "failed to prepare a snapshot for a follower");
            }
        }
    }
}

fn has_critical_peer(system: &Group) -> bool {
    system.announcements.any_peer(system.node_id, |peer| peer.is_disk_critical)
        && system.health().room_for_entries().is_any_lacking()
}
