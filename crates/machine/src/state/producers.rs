//! Support for idempotent producers. Stores each producer's last sequence number and the replies to its recent
//! commands.

mod outcome;
mod positions;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::clock::Clock;
use super::meta::Meta;
use super::timers::Timers;
use super::user_quotas::UserQuotas;
use crate::command::{ProducerSequence, split_producer_id};
use crate::limits::{PRODUCER_IDLE_MS, PRODUCER_WINDOW};
use crate::record::{ForgetRecord, OutcomeRecord, ProducerRecord, encode};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, Timer, TimerKind, WriteExt, key};
use outcome::{to_record, to_reply};
use positions::Positions;

/// Maintains [`Table::Producers`] and [`Table::Outcomes`].
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// The modified producer records. They are written after the current log entry has been applied.
    dirty: BTreeMap<String, ProducerRecord>,
    /// Whether idle producers are exempt from expiry, as on a test server.
    pub keeps_idle: bool,
    pub positions: Positions,
}

/// The result of checking a command's sequence number.
pub(crate) enum Sequenced {
    /// The command has the expected sequence number. Contains the producer's stored record, if there is one.
    Next(Option<ProducerRecord>),
    /// Like `Next`, but the command skips sequence numbers that may have been lost in a restore.
    Resumed(Option<ProducerRecord>),
    /// The command must not run. Contains the original reply if the command is a retry, or an error if its sequence
    /// number is invalid.
    Answered(Reply),
}

impl Producers {
    pub fn load(store: &impl StoreRead, quotas: &mut UserQuotas) -> StoreResult<Producers> {
        Ok(Producers { positions: Positions::load(store, quotas)?, ..Producers::default() })
    }

    pub fn get(&self, store: &impl StoreRead, id: &str) -> StoreResult<Option<ProducerRecord>> {
        self.dirty.get(id).map_or_else(|| store.get_record(Table::Producers, id.as_bytes()), |row| Ok(Some(*row)))
    }

    /// Checks a command's producer sequence number. The `is_other_kind` callback detects reused sequence numbers. It
    /// must return `true` if the stored reply is for a different kind of command.
    pub fn check(
        &self,
        store: &impl StoreRead,
        meta: &Meta,
        clock: &Clock,
        producer: &ProducerSequence,
        is_other_kind: fn(&Reply) -> bool,
    ) -> StoreResult<Sequenced> {
        let row = self.get(store, &producer.producer_id)?;
        let unscoped = || split_producer_id(&producer.producer_id).1;
        // A durable producer must notice that a restore lost its requests, so that it can send them again.
        let is_durable = || !producer.position.is_empty() || self.positions.get(&producer.producer_id).is_some();
        let known = row.unwrap_or_default();
        let last = known.last_sequence;
        let got = producer.sequence;
        let refusal = if got <= last {
            return replay(store, producer, known.oldest_retained(), is_other_kind).map(Sequenced::Answered);
        } else if known.has_ended {
            Refusal::ProducerEnded { producer_id: unscoped().to_owned(), last }
        } else if got == last + 1 || meta.partition().is_some() && !is_durable() {
            // A partition sees only the requests that have messages for it.
            return Ok(Sequenced::Next(row));
        } else if !producer.is_pipelined && !is_durable() && meta.is_producer_rewound(known.number, clock) {
            return Ok(Sequenced::Resumed(row));
        } else {
            Refusal::SequenceGap { producer_id: unscoped().to_owned(), expected: last + 1, got }
        };
        Ok(Sequenced::Answered(Reply::Refused(refusal)))
    }

    /// Stores the reply to a producer's command. Even a rejected command consumes its sequence number, because the
    /// producer may already have sent later commands. `row` is completed and becomes the producer's record.
    pub fn record(&mut self, store: &mut impl Store, producer: ProducerSequence, row: ProducerRecord, reply: &Reply) {
        let ProducerSequence { producer_id, sequence, digest, digest_rule, close_on_error, .. } = producer;
        let outcome = OutcomeRecord { digest, digest_rule, ..to_record(reply) };
        store.insert(Table::Outcomes, &key::outcome(&producer_id, sequence), encode(&outcome));
        let has_ended = close_on_error && matches!(reply, Reply::Refused(_));
        self.dirty.insert(producer_id, ProducerRecord { last_sequence: sequence, has_ended, ..row });
    }

    /// Deletes the replies that leave a producer's window when it sends the command `sequence`.
    pub fn trim(
        store: &mut impl Store,
        meta: &Meta,
        (id, row): (&str, &ProducerRecord),
        sequence: u64,
    ) -> StoreResult<()> {
        let last = sequence.saturating_sub(PRODUCER_WINDOW).min(row.last_sequence);
        delete_outcomes(store, meta, id, row.oldest_retained()..=last).map(drop)
    }

    /// Returns the stored reply to a producer's command.
    pub fn reply(store: &impl StoreRead, id: &str, sequence: u64) -> StoreResult<Option<Reply>> {
        Ok(store.get_record(Table::Outcomes, &key::outcome(id, sequence))?.map(to_reply))
    }

    /// Deletes a durable producer. Returns `false` if there is none with this ID.
    pub fn delete(
        &mut self,
        store: &mut impl Store,
        meta: &Meta,
        quotas: &mut UserQuotas,
        id: &str,
    ) -> StoreResult<bool> {
        let Some(row) = self.get(store, id)? else { return Ok(false) };
        if !self.positions.remove(store, quotas, id) {
            return Ok(false);
        }
        self.dirty.remove(id);
        store.delete_if_present(Table::Producers, id.as_bytes())?;
        Producers::delete_replies(store, meta, id, &row)?;
        Ok(true)
    }

    /// Deletes a producer's stored replies and returns their number.
    pub fn delete_replies(store: &mut impl Store, meta: &Meta, id: &str, row: &ProducerRecord) -> StoreResult<usize> {
        delete_outcomes(store, meta, id, row.oldest_retained()..=row.last_sequence)
    }

    /// Sets the timer that checks whether a producer has become idle.
    pub fn arm_idle_timer(store: &mut impl Store, timers: &mut Timers, id: &str, number: u64, last_seen_ms: u64) {
        let at_ms = last_seen_ms.saturating_add(PRODUCER_IDLE_MS);
        let timer = Timer { at_ms, kind: TimerKind::Producer, queue: 0, sequence: number };
        timers.put_window(store, timer, encode(&ForgetRecord { name: id.to_owned() }).into());
    }

    /// Handles a producer's idle timer. Removes the producer if it is idle, and restarts the timer otherwise. Returns
    /// the number of stored replies that were deleted.
    ///
    /// The timer keeps its `number`, so that one left by a deleted producer cannot collide with that of its successor.
    pub fn expire(
        &self,
        store: &mut impl Store,
        meta: &Meta,
        timers: &mut Timers,
        clock: &Clock,
        id: &str,
        number: u64,
    ) -> StoreResult<usize> {
        if self.keeps_idle || self.positions.get(id).is_some() {
            return Ok(0);
        }
        let Some(row) = self.get(store, id)? else { return Ok(0) };
        if row.last_seen_ms.saturating_add(PRODUCER_IDLE_MS) > clock.elapsed_ms() {
            Producers::arm_idle_timer(store, timers, id, number, row.last_seen_ms);
            return Ok(0);
        }
        store.delete(Table::Producers, id.as_bytes());
        Producers::delete_replies(store, meta, id, &row)
    }

    pub(super) fn flush(&mut self, store: &mut impl Store) {
        for (id, row) in std::mem::take(&mut self.dirty) {
            store.put_record(Table::Producers, id.as_bytes(), &row);
        }
    }
}

/// Deletes the replies in a range of at most [`PRODUCER_WINDOW`] numbers, and returns the size of the range.
fn delete_outcomes(store: &mut impl Store, meta: &Meta, id: &str, numbers: RangeInclusive<u64>) -> StoreResult<usize> {
    for key in numbers.clone().map(|sequence| key::outcome(id, sequence)) {
        // Only a partition has gaps, so no other namespace pays for the lookup.
        if meta.partition().is_some() {
            store.delete_if_present(Table::Outcomes, &key)?;
        } else {
            store.delete(Table::Outcomes, &key);
        }
    }
    Ok(numbers.count())
}

/// Handles a retried command by returning the stored reply from the first attempt.
fn replay(
    store: &impl StoreRead,
    producer: &ProducerSequence,
    oldest: u64,
    is_other_kind: fn(&Reply) -> bool,
) -> StoreResult<Reply> {
    let producer_id = split_producer_id(&producer.producer_id).1.to_owned();
    let sequence = producer.sequence;
    let row_key = key::outcome(&producer.producer_id, sequence);
    let Some(row) = store.get_record::<OutcomeRecord>(Table::Outcomes, &row_key)? else {
        return Ok(Reply::Refused(Refusal::SequenceTooOld { producer_id, oldest, got: sequence }));
    };
    let is_comparable = row.digest != 0 && producer.digest != 0 && row.digest_rule == producer.digest_rule;
    let differs = is_comparable && row.digest != producer.digest;
    let reply = to_reply(row);
    if differs || is_other_kind(&reply) {
        return Ok(Reply::Refused(Refusal::SequenceReused { producer_id, sequence }));
    }
    Ok(reply)
}
