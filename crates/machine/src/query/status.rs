//! Queries about the namespace as a whole: time, cluster identity, users, backlog and usage.

use std::ops::Bound;
use std::sync::Arc;

use super::machine::Machine;
use crate::apply::admin::cluster_time;
use crate::apply::storage_limits;
use crate::command::{ConsoleSessionsById, Policy, QueueType, StorageLimits, TimeZoneSource};
use crate::record::{MovedSchedule, TimeZonesRecord, UserRecord};
use crate::state::Catalog;
use crate::time_zones::TimeZoneDatabase;

/// The combined resource usage of all queues in a namespace. It is used to enforce the namespace's quotas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of queues.
    pub queues: u64,
    /// The total number of messages in all states.
    pub messages: u64,
    /// The total size of message bodies, headers and failure details, in bytes. A message counts once per queue.
    pub bytes: u64,
}

/// Information about the active time zone database and its most recent update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeZonesView {
    /// The tzdb version, such as `2026f`.
    pub tzdb_version: String,
    /// The source of the database, or `None` if it has never been updated.
    pub source: Option<TimeZoneSource>,
    /// The number of time zone names in the database.
    pub zone_count: usize,
    /// The cluster time at which the database was last updated, or 0 if it has never been updated.
    pub renewed_at_ms: u64,
    /// The tzdb version that was active before the last update, or empty if there has been no update.
    pub previous_tzdb_version: String,
    /// The number of schedules whose next due time was changed by the last time zone database update.
    pub moved_count: u64,
    /// The schedules whose next due time was changed by the update. The list is sorted by name and may be truncated.
    pub moved: Vec<MovedSchedule>,
    /// The newest tzdb version that any node's binary is known to include. Empty if unknown.
    pub build_tzdb_version: String,
}

impl Machine {
    /// Returns cluster time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.state.clock.now_ms()
    }

    /// Returns the number of times that cluster time has been set.
    pub fn time_changes(&self) -> u64 {
        self.state.clock.changes()
    }

    /// Returns whether timers and schedules are still being adjusted after a manual change of cluster time.
    pub fn is_setting_time(&self) -> bool {
        cluster_time::is_in_progress(&self.state.clock, &self.state.timers)
    }

    /// Returns the newest format that has been adopted.
    pub fn command_format_applied(&self) -> u32 {
        self.state.meta.row().command_format
    }

    /// Returns the cluster ID, or `None` if it has not been assigned yet.
    pub fn cluster_id(&self) -> Option<u64> {
        Some(self.state.meta.row().cluster_id).filter(|id| *id != 0)
    }

    /// Returns a random number that tells apart clusters that were restored from the same data, and so share an ID. It
    /// is assigned before the cluster first claims an archive.
    pub fn incarnation(&self) -> Option<u64> {
        Some(self.state.meta.row().incarnation).filter(|incarnation| *incarnation != 0)
    }

    /// Returns the ID of the last archive in which the cluster found a history other than its own. It must not write there.
    pub fn forked_archive(&self) -> Option<u64> {
        Some(self.state.meta.row().forked_archive).filter(|archive_id| *archive_id != 0)
    }

    /// Returns the sorted IDs of the nodes that hold or have held the cluster's data.
    pub fn holders(&self) -> &[u64] {
        &self.state.meta.row().holders
    }

    /// Returns the catalog, which lists all namespaces except `default`. Only the system Raft group has a non-empty
    /// catalog.
    pub fn catalog(&self) -> &Catalog {
        &self.state.catalog
    }

    /// Returns the regular policies followed by the operator policies, each in order of precedence.
    pub fn policies(&self) -> impl ExactSizeIterator<Item = &Policy> {
        self.state.policies.iter()
    }

    /// Returns whether the latest policy change has yet to reach some queues or exchanges.
    pub fn is_applying_policies(&self) -> bool {
        self.state.meta.row().policy_cursor.is_some()
    }

    /// Returns the type of durable AMQP queues that are declared without one. Unspecified means classic.
    pub fn default_queue_type(&self) -> QueueType {
        self.state.meta.row().default_queue_type()
    }

    /// Returns a user by name.
    pub fn user(&self, name: &str) -> Option<&UserRecord> {
        self.state.users.by_name().get(name)
    }

    /// Returns the console sessions, which may include expired ones.
    pub fn console_sessions(&self) -> Arc<ConsoleSessionsById> {
        self.state.console_sessions.by_id().clone()
    }

    /// Returns up to `limit` users whose names sort after `after`, in name order.
    pub fn users(&self, after: Option<&str>, limit: usize) -> Vec<UserRecord> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let users = self.state.users.by_name();
        users.range::<str, _>((from, Bound::Unbounded)).map(|(_, user)| user.clone()).take(limit).collect()
    }

    /// Returns the number of queues whose deliveries were postponed until the next timer tick.
    pub fn queues_pending_dispatch(&self) -> usize {
        self.state.queues.behind().len()
    }

    /// Returns whether a [`crate::FireSchedules`] command is needed. It is not needed while the storage limits allow no
    /// firing.
    pub fn has_schedules_pending(&self) -> bool {
        self.state.schedules.has_pending() && storage_limits::allow_firing(&self.state.meta, &self.state.queues)
    }

    /// Returns the Raft term of the last leader whose [`crate::AdvanceIds`] was applied, or 0 if there was none.
    pub fn leader_term(&self) -> u64 {
        self.state.meta.row().leader_term
    }

    /// Returns whether the namespace has been restored and not yet resumed.
    pub fn is_paused(&self) -> bool {
        self.state.meta.is_paused()
    }

    /// Returns the limits that a leader last replicated.
    pub fn storage_limits(&self) -> StorageLimits {
        self.state.meta.storage_limits()
    }

    /// Returns whether dead letters and delayed exchanges wait until the storage limits are set again.
    pub fn is_routing_paused(&self) -> bool {
        self.state.meta.is_routing_paused()
    }

    /// Returns the number of schedules that are due and waiting to fire.
    pub fn schedules_pending(&self) -> usize {
        self.state.schedules.pending_count()
    }

    /// Returns the number of schedules that a suspension has paused.
    pub fn schedules_forbidden(&self) -> usize {
        self.state.schedules.forbidden_count()
    }

    /// Returns the number of entries that await a sweep. See [`crate::limits::GARBAGE_MAX`].
    pub fn garbage_entries(&self) -> usize {
        self.state.meta.row().garbage as usize
    }

    /// Returns the total usage of all queues. Deleted queues are excluded, even if their messages have not been cleaned
    /// up yet.
    pub fn usage(&self) -> Usage {
        let queues = self.state.queues.names().len() as u64;
        let total = self.state.queues.occupancy();
        Usage { queues, messages: total.messages, bytes: total.bytes }
    }

    /// Returns the time zone database that schedules use.
    pub fn zones(&self) -> &Arc<TimeZoneDatabase> {
        self.state.tzdb.database()
    }

    /// Describes the active time zone database and its last update.
    pub fn time_zones_view(&self) -> TimeZonesView {
        let update = self.state.tzdb.last_update().cloned().unwrap_or_default();
        TimeZonesView {
            tzdb_version: self.zones().tzdb_version().to_owned(),
            source: self.state.tzdb.last_update().map(TimeZonesRecord::source),
            zone_count: self.zones().zone_count(),
            renewed_at_ms: update.renewed_at_ms,
            previous_tzdb_version: update.previous_tzdb_version,
            moved_count: update.moved_count,
            moved: update.moved,
            build_tzdb_version: update.build_tzdb_version,
        }
    }

    /// Returns whether a node should install its bundled time zone database. This is the case if `version` is newer
    /// than both the active version and any bundled version that an administrator has replaced.
    pub fn needs_bundled_tzdb(&self, version: &str) -> bool {
        self.state.tzdb.blocking_version(version).is_none()
    }
}
