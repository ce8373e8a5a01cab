//! Namespace-wide metadata: ID counters, the cluster's identity and the command format version.

use super::clock::Clock;
use super::timers::Timers;
use crate::command::{Identify, QueueType, UnsupportedFormat};
use crate::limits::HOLDERS_MAX;
use crate::record::{MetaRecord, PolicyCursor, RetentionRecord};
use crate::reply::Reply;
use crate::store::{Store, StoreRead, StoreResult, Table, WriteExt, decode, key};

/// The state machine's metadata record, which includes the state of the [`Clock`] and the scan positions of the
/// [`Timers`].
#[derive(Debug)]
pub(crate) struct Meta(MetaRecord);

/// A counter that allocates IDs, starting at 1. IDs are never reused.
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

    pub fn set_policy_cursor(&mut self, cursor: Option<PolicyCursor>) {
        self.0.policy_cursor = cursor;
    }

    pub fn set_default_queue_type(&mut self, queue_type: QueueType) {
        self.0.set_default_queue_type(queue_type);
    }

    /// Allocates the next ID from the given counter.
    #[inline]
    pub fn next(&mut self, counter: Counter) -> u64 {
        let last = match counter {
            Counter::Queue => &mut self.0.last_queue,
            Counter::Sequence => &mut self.0.last_sequence,
            Counter::LeaseToken => &mut self.0.last_token,
            Counter::Consumer => &mut self.0.last_consumer,
            Counter::Exchange => &mut self.0.last_exchange,
            Counter::Binding => &mut self.0.last_binding,
            Counter::Schedule => &mut self.0.last_schedule,
            Counter::Producer => &mut self.0.last_producer,
        };
        *last += 1;
        *last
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
