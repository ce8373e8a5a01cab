//! Namespace-wide metadata: ID counters, the cluster's identity and the command format version.
//!
//! # Correctness
//!
//! Clients keep IDs that the data no longer accounts for after a restore or any other loss of committed entries. A new
//! leader therefore advances the counters to the current time in microseconds. That exceeds every ID issued before,
//! provided that a namespace allocates fewer than a million IDs of one kind per second on average. The partitions
//! of a namespace divide the sequence numbers among them, so each may allocate only its share of that rate.

use super::clock::Clock;
use super::timers::Timers;
use crate::command::{AdvanceIds, Identify, Partition, QueueType, StorageLimits, UnsupportedFormat};
use crate::limits::{CRITICAL_COPY_BYTES_MAX, HOLDERS_MAX, PRODUCER_IDLE_MS};
use crate::record::{MetaRecord, PauseRecord, PolicyCursor, RetentionRecord};
use crate::reply::Reply;
use crate::store::{Store, StoreRead, StoreResult, Table, WriteExt, decode, key};

/// The exclusive upper bound on an ID that is derived from the time, reached in the year 2112. It leaves half of the
/// range below 2^53, in which JSON numbers are exact.
const TIME_ID_END: u64 = 1 << 52;
/// The least amount by which a restore advances the counters if the time is of no use. It equals 204 days.
const RESTORE_STEP: u64 = 1 << 44;

/// The state machine's metadata record, which includes the state of the [`Clock`] and the scan positions of the
/// [`Timers`].
#[derive(Debug)]
pub(crate) struct Meta(MetaRecord);

/// A counter that allocates increasing IDs. IDs are never 0 and never reused, but need not be consecutive.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Counter {
    Queue,
    Sequence,
    LeaseToken,
    Consumer,
    Exchange,
    Binding,
    Schedule,
    Producer,
}

impl Counter {
    const ALL: [Counter; 8] = [
        Counter::Queue,
        Counter::Sequence,
        Counter::LeaseToken,
        Counter::Consumer,
        Counter::Exchange,
        Counter::Binding,
        Counter::Schedule,
        Counter::Producer,
    ];
}

impl Meta {
    pub fn new(row: MetaRecord) -> Meta {
        Meta(row)
    }

    pub fn row(&self) -> &MetaRecord {
        &self.0
    }

    /// Returns the state of dead-letter retention, creating it if necessary.
    pub fn retention(&mut self) -> &mut RetentionRecord {
        self.0.retention.get_or_insert_default()
    }

    pub(super) fn adjust_tracked_ids(&mut self, by: i64) {
        self.0.tracked_ids = self.0.tracked_ids.saturating_add_signed(by);
    }

    pub(super) fn adjust_garbage(&mut self, by: i64) {
        self.0.garbage = self.0.garbage.saturating_add_signed(by);
    }

    /// Records a request for erasure. Nodes remember the last ID in their files, so it is derived from the time, which
    /// keeps it increasing even after a loss of committed entries.
    pub fn request_erasure(&mut self, clock: &Clock) -> Reply {
        self.0.erasure_request_id = self.0.erasure_request_id.saturating_add(1).max(clock.now_ms());
        Reply::Done
    }

    /// Allocates a user ID. It is derived from the time, so that a restored cluster, or the cluster into which a
    /// namespace is restored, does not give a new user the ID of an old owner.
    pub fn next_user(&mut self, now_ms: u64) -> u64 {
        self.0.last_user = self.0.last_user.saturating_add(1).max(now_ms);
        self.0.last_user
    }

    pub fn set_policy_cursor(&mut self, cursor: Option<PolicyCursor>) {
        self.0.policy_cursor = cursor;
    }

    pub fn set_default_queue_type(&mut self, queue_type: QueueType) {
        self.0.set_default_queue_type(queue_type);
    }

    /// Returns whether the namespace has been restored and not yet resumed.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.0.pause.is_some()
    }

    pub fn pause_mut(&mut self) -> Option<&mut PauseRecord> {
        self.0.pause.as_mut()
    }

    pub fn end_pause(&mut self) {
        self.0.pause = None;
    }

    /// Returns the cluster time up to which messages have expired. It does not advance during a pause.
    #[inline]
    pub fn expired_until_ms(&self, clock: &Clock) -> u64 {
        self.0.pause.as_ref().map_or(clock.now_ms(), |pause| pause.since_ms.min(clock.now_ms()))
    }

    pub fn storage_limits(&self) -> StorageLimits {
        self.0.storage_limits.unwrap_or_default()
    }

    /// Replaces the limits, and renews the allowance for routing.
    pub fn set_storage_limits(&mut self, limits: StorageLimits) {
        self.0.storage_limits = Some(limits);
        self.0.critical_copy_bytes = 0;
    }

    /// Records that routing has copied `bytes`.
    pub fn count_copied(&mut self, bytes: usize) {
        if self.storage_limits().is_disk_critical {
            self.0.critical_copy_bytes = self.0.critical_copy_bytes.saturating_add(bytes as u64);
        }
    }

    /// Returns whether dead letters and the messages in delayed exchanges must wait for disk space.
    #[inline]
    pub fn is_routing_paused(&self) -> bool {
        self.0.critical_copy_bytes >= CRITICAL_COPY_BYTES_MAX
    }

    /// Allocates the next ID from the given counter.
    #[inline]
    pub fn next(&mut self, counter: Counter) -> u64 {
        let stride = if matches!(counter, Counter::Sequence) { self.sequence_stride() } else { 1 };
        let last = self.last_mut(counter);
        *last += stride;
        *last
    }

    /// Returns the sequence number that the next message will get.
    #[inline]
    pub fn next_sequence(&self) -> u64 {
        self.0.last_sequence + self.sequence_stride()
    }

    #[inline]
    fn sequence_stride(&self) -> u64 {
        self.0.partition.map_or(1, |partition| partition.count.into())
    }

    #[inline]
    pub fn partition(&self) -> Option<Partition> {
        self.0.partition
    }

    /// Makes the next queue ID follow `last_queue`, unless a later one has been used.
    pub fn skip_queue_ids(&mut self, last_queue: u64) {
        self.0.last_queue = self.0.last_queue.max(last_queue);
    }

    /// Makes the next queue ID follow `last_queue`. The caller must know that it is unused.
    pub fn rewind_queue_ids(&mut self, last_queue: u64) {
        self.0.last_queue = last_queue;
    }

    pub fn set_topology_applied(&mut self, number: u64) {
        self.0.topology_applied = number;
    }

    pub fn set_topology_confirmed(&mut self, number: u64) {
        self.0.topology_confirmed = number;
    }

    #[inline]
    fn last_mut(&mut self, counter: Counter) -> &mut u64 {
        match counter {
            Counter::Queue => &mut self.0.last_queue,
            Counter::Sequence => &mut self.0.last_sequence,
            Counter::LeaseToken => &mut self.0.last_token,
            Counter::Consumer => &mut self.0.last_consumer,
            Counter::Exchange => &mut self.0.last_exchange,
            Counter::Binding => &mut self.0.last_binding,
            Counter::Schedule => &mut self.0.last_schedule,
            Counter::Producer => &mut self.0.last_producer,
        }
    }

    /// Records the data loss that `command` reports as a restore, and the term of the report. Returns `false` if there
    /// is no loss, or if it has already been recorded.
    pub fn record_loss(&mut self, command: &AdvanceIds) -> bool {
        let recorded_in_term = self.0.restore.map_or(0, |restore| restore.term);
        let is_new = command.loss_accepted_in_term.is_some_and(|term| term >= recorded_in_term);
        if is_new {
            // Until it is flushed, the record has the time of the previous entry, which is the last one that survived.
            self.0.mark_restored(self.0.now_ms, command.term);
        }
        self.0.leader_term = command.term;
        is_new
    }

    /// Returns whether the data was restored, and no leader has advanced its IDs since.
    pub fn awaits_first_leader(&self) -> bool {
        self.0.restore.is_some_and(|restore| restore.resumable_until_ms == 0)
    }

    /// Advances all counters past the IDs that may have been issued in lost log entries.
    pub fn advance_ids(&mut self, command: &AdvanceIds, clock: &Clock) {
        let mut floor = command.wall_ms.saturating_mul(1000) % TIME_ID_END;
        if let Some(restore) = self.0.restore.as_mut().filter(|restore| restore.resumable_until_ms == 0) {
            restore.resumable_until_ms = clock.deadline_after(PRODUCER_IDLE_MS);
            let highest = Counter::ALL.into_iter().map(|counter| *self.last_mut(counter)).fold(0, u64::max);
            if floor <= highest.max(RESTORE_STEP) {
                // The clocks are behind now, or were ahead earlier. The step still depends on the time, so that it
                // differs when the same backup is restored again. Other leaders take no such step, because repeated
                // elections would exhaust the IDs.
                floor = highest + RESTORE_STEP + floor % RESTORE_STEP;
            }
        }
        let is_unused = self.0.sequence_floor == self.0.last_sequence;
        // Partition 0 allocates the queue IDs of all partitions.
        let has_queue_ids = command.partition.is_none_or(|partition| partition.index == 0);
        for counter in Counter::ALL.into_iter().filter(|it| has_queue_ids || !matches!(it, Counter::Queue)) {
            let last = self.last_mut(counter);
            *last = floor.max(*last);
        }

        self.0.partition = command.partition;
        if let Some(Partition { index, count }) = command.partition {
            let [index, count] = [index, count].map(u64::from);
            self.0.last_sequence += (index + count - self.0.last_sequence % count) % count;
        }
        if is_unused {
            self.0.sequence_floor = self.0.last_sequence;
        }
    }

    /// Returns whether a restore may have lost the latest commands of the producer with this number, which is 0 for an
    /// unknown producer. That ends with the producer's next command, or once any such producer would have expired.
    #[inline]
    pub fn is_producer_rewound(&self, number: u64, clock: &Clock) -> bool {
        self.0.restore.is_some_and(|it| number <= it.last_producer && clock.elapsed_ms() < it.resumable_until_ms)
    }

    /// Raises the stored format to `format`, unless it is already at least as new.
    #[inline]
    pub fn adopt_format(&mut self, format: u32) {
        self.0.command_format = self.0.command_format.max(format);
    }

    /// Sets the cluster ID if it is unset, and records which nodes store the cluster's data. Former members stay on the
    /// list, so that their node IDs cannot be reused.
    pub(crate) fn identify(&mut self, command: &Identify) -> Reply {
        let meta = &mut self.0;
        if meta.cluster_id == 0 {
            meta.cluster_id = command.cluster_id;
        }
        if meta.incarnation == 0 {
            meta.incarnation = command.incarnation;
        }
        if command.forked_archive != 0 {
            meta.forked_archive = command.forked_archive;
        }
        for holder in &command.holders {
            if let Err(place) = meta.holders.binary_search(holder)
                && meta.holders.len() < HOLDERS_MAX
            {
                meta.holders.insert(place, *holder);
            }
        }
        Reply::Done
    }

    /// Writes the metadata record to the store. Called after each log entry has been applied.
    pub fn flush(&mut self, store: &mut impl Store, clock: &Clock, timers: &Timers) {
        timers.save(&mut self.0);
        clock.save(&mut self.0);
        store.put_record(Table::Meta, key::META, &self.0);
    }
}

/// Reads the metadata record. Fails if the stored format is not supported by a node that supports `newest_format`.
pub(crate) fn read_meta(store: &impl StoreRead, newest_format: u32) -> StoreResult<MetaRecord> {
    let Some(value) = store.get(Table::Meta, key::META)? else { return Ok(MetaRecord::initial()) };
    let meta: MetaRecord = decode(Table::Meta, value)?;
    UnsupportedFormat::check(meta.command_format, newest_format)?;
    Ok(meta)
}

/// Returns the cluster time of the last command that was applied to `store`, in milliseconds since the Unix epoch. Reads
/// only [`Table::Meta`].
pub fn read_time_ms(store: &impl StoreRead) -> StoreResult<u64> {
    let Some(value) = store.get(Table::Meta, key::META)? else { return Ok(0) };
    let meta: MetaRecord = decode(Table::Meta, value)?;
    Ok(meta.now_ms)
}
