//! Raft tuning options.

use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

/// The configurable settings of a Raft group. All members should use the same values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftOptions {
    /// The interval between heartbeats from a leader that has nothing to replicate.
    pub heartbeat_interval: Duration,
    /// The minimum time that a follower waits after the leader lease expires before it starts an election. Must be
    /// greater than the heartbeat interval.
    pub election_timeout_min: Duration,
    /// The maximum election timeout, which is also the duration of the leader lease. Must be greater than
    /// [`Self::election_timeout_min`].
    ///
    /// If a follower stops hearing from the leader, it first waits for the lease to expire. It then starts an election
    /// after a random delay between the minimum and maximum timeouts. A broken connection triggers an election
    /// immediately (see [`crate::peer`]). A leader rejects writes if it has not heard from a majority within the lease
    /// duration.
    pub election_timeout_max: Duration,
    /// The number of log entries between snapshots.
    pub snapshot_log_entries: u64,
    /// The log size, in bytes, that triggers a snapshot. Entries vary in size, so limiting their number is not enough
    /// to bound the size of the log.
    pub snapshot_log_bytes: u64,
    /// The number of log entries to retain even though a snapshot covers them, for each 64 MiB of the snapshot. A
    /// follower can catch up from these entries after an outage.
    pub snapshot_log_entries_kept: u64,
    /// The time after which a stalled snapshot transfer is restarted.
    pub snapshot_stall_timeout: Duration,
    /// The rate limit for sending a namespace's snapshot. Snapshots of the system group are not rate limited.
    pub move_bytes_per_second: u64,
    /// Whether entries stay in the log until an archiver [releases](super::purges::Purges::keep_from) them.
    pub is_archived: bool,
}

impl Default for RaftOptions {
    fn default() -> Self {
        Self {
            // A heartbeat costs about 0.1 ms per follower. Five heartbeats are sent per leader lease period, so the
            // lease survives one or two late or lost heartbeats.
            heartbeat_interval: Duration::from_millis(100),
            // This is ten times the fsync latency of a slow disk (25 ms).
            election_timeout_min: Duration::from_millis(250),
            // Followers start an election once the leader has been unresponsive for 0.75 to 1 s. With a shorter
            // timeout, a disk or CPU stall could be mistaken for a node failure.
            election_timeout_max: Duration::from_millis(500),
            snapshot_log_entries: 50_000,
            // Under full load on a fast disk, the log reaches this size in about 30 s. Reading it at startup takes
            // about as long.
            snapshot_log_bytes: 2 << 30,
            snapshot_log_entries_kept: 2_000,
            snapshot_stall_timeout: Duration::from_secs(20),
            // This is half the throughput of a gigabit link or a small cloud volume.
            move_bytes_per_second: 64 << 20,
            is_archived: false,
        }
    }
}

impl RaftOptions {
    /// Caps `snapshot_log_bytes` at a quarter of `disk_bytes`.
    pub fn on_disk(self, disk_bytes: u64) -> Self {
        Self { snapshot_log_bytes: self.snapshot_log_bytes.min(disk_bytes / 4), ..self }
    }
}

/// The chunk size of snapshot transfers. It is large enough to make per-chunk overhead negligible, and small enough
/// that a few chunks in flight use little memory.
const SNAPSHOT_CHUNK_BYTES: u64 = 1024 * 1024;

/// Builds the openraft configuration for a group.
///
/// # Errors
/// Fails if the timeouts are inconsistent with each other.
pub fn raft_config(options: &RaftOptions) -> Result<Config, ConfigError> {
    Config {
        cluster_name: "dwell".to_owned(),
        heartbeat_interval: millis(options.heartbeat_interval),
        election_timeout_min: millis(options.election_timeout_min),
        election_timeout_max: millis(options.election_timeout_max),
        // With pre-vote, a node checks that it could win an election before incrementing its term. This prevents a
        // partitioned or lagging node from disrupting a healthy leader.
        enable_pre_vote: Some(true),
        // Allow a follower's log to shrink, because a node with corrupt files restarts with an empty log. To protect
        // the entries that it acknowledged earlier, that node does not vote until it has caught up. See
        // [`crate::replica::recovery`].
        allow_log_reversion: Some(true),
        // Keep a restarted leader from campaigning at once. That election would skip both the pre-vote and the recovery
        // gate.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_log_entries),
        // See `super::purges`.
        max_in_snapshot_log_to_keep: u64::MAX,
        // There is no need to batch purges. A purge is cheap, because it only writes a marker to the log. It also
        // covers many entries already, because it only runs after a snapshot.
        purge_batch_size: 1,
        // A new learner is considered caught up once it is at most this many entries behind the leader. Lag alone never
        // triggers a snapshot transfer, because applying entries is cheaper than transferring gigabytes of state. A
        // follower receives a snapshot only if the entries that it needs have been purged.
        replication_lag_threshold: 1_000,
        // Limit the number of entries per append request, so that a long run of small entries does not delay the
        // follower's response and therefore the commit. The log reader separately limits the request size in bytes.
        max_payload_entries: 256,
        // Limit the number of entries per local log write, so that a large write does not delay commits.
        max_append_entries: Some(1_024),
        install_snapshot_timeout: millis(options.snapshot_stall_timeout),
        snapshot_max_chunk_size: SNAPSHOT_CHUNK_BYTES,
        // Proposals are batched before they reach this queue. Keep it short to apply backpressure, because a longer
        // queue would only add latency.
        api_channel_size: Some(4_096),
        // While this queue is full, a follower answers no heartbeats or votes. It holds about one command per entry that
        // awaits being applied, and allocates no memory for unused slots.
        state_machine_channel_size: Some(65_536),
        // Minimize openraft's statistics buffer. The statistics are disabled at compile time, but the buffer would
        // still use 145 KiB per group by default.
        log_stage_capacity: Some(1),
        ..Config::default()
    }
    .validate()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_a_valid_configuration() {
        let config = raft_config(&RaftOptions::default()).unwrap();
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.snapshot_policy, SnapshotPolicy::LogsSinceLast(50_000));
    }

    #[test]
    fn an_unresponsive_leader_triggers_an_election_within_a_second() {
        let options = RaftOptions::default();
        assert!(options.election_timeout_max * 2 <= Duration::from_secs(1));
    }

    #[test]
    fn an_election_timeout_below_the_heartbeat_is_refused() {
        let options = RaftOptions { heartbeat_interval: Duration::from_millis(300), ..RaftOptions::default() };
        assert!(raft_config(&options).is_err());
    }
}
