//! Adds the facts that a [`Ticket`] now has, to every copy of it.

use std::collections::{BTreeMap, BTreeSet};

use super::rows::{Rows, queue_of, replace};
use crate::command::COMMAND_FORMAT;
use crate::record::{DeathRecord, ExpiryRecord, LeaseRunRecord, QueueRecord, Ticket, encode};
use crate::state::{State, message_records, messages};
use crate::store::{
    Decodable, ReadExt, RecordKey, Store, StoreError, StoreRead, StoreResult, Table, Timer, TimerKind, Value, WriteExt,
    decode, key, malformed,
};

/// The names of the live queues that have messages from other queues, by ID.
struct QueuesWithArrivals(BTreeMap<u64, String>);

/// Converts all tickets. Only the queues in `with_arrivals` have messages that came from another queue.
pub(super) fn convert<S: Store, E: From<StoreError>>(
    rows: &mut Rows<'_, S, E>,
    with_arrivals: &BTreeSet<u64>,
) -> Result<(), E> {
    let state = State::load(rows.store, COMMAND_FORMAT)?;
    let live = with_arrivals.iter().filter_map(|id| state.queues.live(*id));
    let queues = QueuesWithArrivals(live.map(|queue| (queue.id, queue.name.clone())).collect());

    for table in [Table::Ready, Table::Waiting, Table::Due, Table::Overdue] {
        rows.visit(table, |store, row_key, value| {
            let position = key::parse_position(row_key).ok_or_else(|| malformed(table, row_key))?;
            update(store, table, row_key, value, |store, ticket: &mut Ticket| {
                let sequence = position.unranked(ticket.rank_offset).sequence;
                queues.convert(store, queue_of(table, row_key)?, sequence, ticket)
            })
        })?;
    }

    for table in [Table::Retained, Table::Failed] {
        rows.visit(table, |store, row_key, value| {
            let (queue_id, sequence) = key::parse_message(row_key).ok_or_else(|| malformed(table, row_key))?;
            update(store, table, row_key, value, |store, row: &mut DeathRecord| {
                // This tells a message without a route from a job that has failed.
                row.ticket.routes_due = row.is_routed;
                queues.convert(store, queue_id, sequence, &mut row.ticket)
            })
        })?;
    }

    for table in [Table::Timers, Table::Windows] {
        rows.visit(table, |store, row_key, value| queues.convert_timer(store, table, row_key, value))?;
    }

    rows.visit(Table::Leases, |store, row_key, value| {
        let queue_id = queue_of(Table::Leases, row_key)?;
        update(store, Table::Leases, row_key, value, |store, run: &mut LeaseRunRecord| {
            run.leases
                .iter_mut()
                .try_for_each(|lease| queues.convert(store, queue_id, lease.sequence, &mut lease.ticket))
        })
    })?;

    count_dead_letters(rows, queues.0.keys().copied())
}

/// Rewrites a row if `change` changes it.
fn update<S: Store, R: Decodable + PartialEq>(
    store: &mut S,
    table: Table,
    row_key: &[u8],
    value: Value,
    change: impl FnOnce(&S, &mut R) -> StoreResult<()>,
) -> StoreResult<()> {
    let old: R = decode(table, value)?;
    let mut new = old.clone();
    change(store, &mut new)?;

    if new != old {
        replace(store, table, row_key, encode(&new));
    }
    Ok(())
}

impl QueuesWithArrivals {
    fn convert(&self, store: &impl StoreRead, queue_id: u64, sequence: u64, ticket: &mut Ticket) -> StoreResult<()> {
        // Attempts start again at 0 in another queue and after a retry, but the failure remains.
        ticket.received_earlier |= ticket.has_failed && ticket.delivery_count == 0;

        if let Some(name) = self.0.get(&queue_id)
            && let Some(message) = message_records::read(store, queue_id, sequence, ticket)?
        {
            ticket.is_dead_letter = message.is_dead_letter_in(name);
            // A snooze in an earlier queue has left no trace, and a recall must not answer `done` without proof.
            ticket.received_earlier |= message.moved_from.as_ref().is_some_and(|from| !from.was_only_delayed);
        }
        Ok(())
    }

    fn convert_timer(&self, store: &mut impl Store, table: Table, row_key: &[u8], value: Value) -> StoreResult<()> {
        let Timer { kind, queue, sequence, .. } = Timer::parse(row_key).ok_or_else(|| malformed(table, row_key))?;
        match kind {
            TimerKind::Expire => update(store, table, row_key, value, |store, row: &mut ExpiryRecord| {
                self.convert(store, queue, sequence, &mut row.ticket)
            }),
            TimerKind::Death => update(store, table, row_key, value, |store, row: &mut DeathRecord| {
                self.convert(store, queue, sequence, &mut row.ticket)
            }),
            _ => Ok(()),
        }
    }
}

/// Counts messages, and not tickets, because an index can still have the tickets of messages that are gone.
fn count_dead_letters<S: Store, E: From<StoreError>>(
    rows: &mut Rows<'_, S, E>,
    queue_ids: impl Iterator<Item = u64>,
) -> Result<(), E> {
    let state = State::load(rows.store, COMMAND_FORMAT)?;
    for queue_id in queue_ids {
        let mut dead_letters = 0;
        rows.visit_queue(Table::Messages, queue_id, |store, row_key, _| {
            let found = messages::locate(store, &state.queues[queue_id], RecordKey::parse(row_key)?.sequence)?;
            dead_letters += u64::from(found.is_some_and(|found| found.ticket.is_dead_letter));
            Ok(())
        })?;

        if let Some(queue) = rows.store.get_record::<QueueRecord>(Table::Queues, &key::id(queue_id))? {
            rows.store.put_record(Table::Queues, &key::id(queue_id), &QueueRecord { dead_letters, ..queue });
        }
    }
    Ok(())
}
