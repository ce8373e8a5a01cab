//! Converts the held messages that were recalled or rescheduled in only one of their destinations.
//!
//! 0.3.0 kept such a message in its delayed exchange, with an *exclusion* for that destination. A rescheduled one also
//! left an *early copy* there. Now a held message goes to all of its destinations or to none, so one with exclusions
//! becomes an ordinary scheduled message in each destination that remains.

use std::collections::BTreeMap;

use super::change::Change;
use super::rows::{Rows, queue_of};
use crate::apply::message::enqueue::{self, Draft};
use crate::apply::message::removal::{self, Removal};
use crate::apply::message::{fan_out, follow_up, reschedule};
use crate::apply::overlap::HeldRun;
use crate::apply::step::Step;
use crate::command::{COMMAND_FORMAT, Due, OnConflict};
use crate::record::{Disposition, MessageRecord, Ticket};
use crate::state::versions::Arrival;
use crate::state::{Entry, Held, State, message_records, messages};
use crate::store::{Store, StoreError, StoreResult, Table, corrupt, decode, key, malformed};

/// The table that has the exclusions until they are converted. 0.3.0 did not have it, and no load of the state reads it.
pub(super) const EXCLUSIONS: Table = Table::TopologyChanges;

/// The queues to which a held message must not be routed, keyed by holding queue and sequence number.
#[derive(Clone, prost::Message)]
struct Exclusions {
    #[prost(uint64, repeated, tag = "1")]
    queues: Vec<u64>,
}

/// The field that a 0.3.0 [`Ticket`] had in addition.
#[derive(Clone, prost::Message)]
struct OldTicket {
    #[prost(bool, tag = "32")]
    is_early_copy: bool,
}

/// The counts to report, by queue name.
#[derive(Debug, Default)]
struct Tally {
    /// The numbers of held messages and of their copies.
    copied: BTreeMap<String, (u64, u64)>,
    without_route: BTreeMap<String, u64>,
    unresolved: BTreeMap<String, u64>,
}

pub(super) fn convert<S: Store, E: From<StoreError>>(rows: &mut Rows<'_, S, E>) -> Result<Vec<Change>, E> {
    let mut state = State::load(rows.store, COMMAND_FORMAT)?;
    let mut tally = Tally::default();

    for table in [Table::Due, Table::Overdue] {
        rows.visit(table, |store, row_key, value| {
            if !decode::<OldTicket>(table, value.clone())?.is_early_copy {
                return Ok(());
            }
            let position = key::parse_position(row_key).ok_or_else(|| malformed(table, row_key))?;
            let sequence = position.unranked(decode::<Ticket>(table, value)?.rank_offset).sequence;
            let queue_id = queue_of(table, row_key)?;
            in_step(&mut state, store, |step| convert_early_copy(step, queue_id, sequence, &mut tally))
        })?;
    }

    rows.visit(EXCLUSIONS, |store, row_key, value| {
        let (holding, sequence) = key::parse_message(row_key).ok_or_else(|| malformed(EXCLUSIONS, row_key))?;
        let excluded = decode::<Exclusions>(EXCLUSIONS, value)?.queues;
        store.delete(EXCLUSIONS, row_key);
        in_step(&mut state, store, |step| convert_excluded(step, holding, sequence, &excluded, &mut tally))
    })?;
    Ok(tally.changes())
}

/// Makes a change as a log entry would.
fn in_step<S: Store>(
    state: &mut State,
    store: &mut S,
    change: impl FnOnce(&mut Step<'_, S>) -> StoreResult<()>,
) -> StoreResult<()> {
    let (mut step, _) = Step::new(state, store);
    change(&mut step)?;
    follow_up::run(&mut step)?;
    state.flush(store)
}

/// Removes an early copy if a newer message has replaced it, which 0.3.0 would have noticed at its due time.
fn convert_early_copy(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    sequence: u64,
    tally: &mut Tally,
) -> StoreResult<()> {
    let Some(queue) = step.queues.live(queue_id) else { return Ok(()) };
    let Some(found) = messages::locate(step.store, queue, sequence)? else { return Ok(()) };
    let Some(row) = message_records::read(step.store, queue_id, sequence, &found.ticket)? else { return Ok(()) };

    let version = row.version_or(sequence);
    if is_replaced(step, queue_id, &row, version)? || has_held_replacement(step, queue_id, &row, version)? {
        reschedule::withdraw(step, queue_id, &found)?;
        return removal::end(step, queue_id, sequence, &found.ticket, Removal::Replaced);
    }
    if row.on_conflict_in(queue_id).is_some() {
        tally.count_unresolved(&step.queues[queue_id].name);
    }
    Ok(())
}

/// Replaces a held message with scheduled copies in its destinations, except the `excluded` ones.
fn convert_excluded(
    step: &mut Step<'_, impl Store>,
    holding: u64,
    sequence: u64,
    excluded: &[u64],
    tally: &mut Tally,
) -> StoreResult<()> {
    let Some(queue) = step.queues.live(holding) else { return Ok(()) };
    let name = queue.name.clone();
    let Some(found) = messages::locate(step.store, queue, sequence)? else {
        if message_records::find(step.store, holding, sequence)?.is_none() {
            return Ok(());
        }
        // The rest of its routing would ignore the exclusions, and so deliver a recalled message.
        let problem =
            format!("the backup was taken while `{name}` was routing a partly recalled message; take another");
        return Err(corrupt(Table::Timers, problem));
    };
    let Some(held) = Held::read(step.store, step.topology, queue, &found, &mut 0)? else { return Ok(()) };

    // Removing it would lose a message that a later binding is meant to receive.
    if held.destinations.is_empty() {
        *tally.without_route.entry(name).or_default() += 1;
        return Ok(());
    }

    let mut destinations = Vec::new();
    for &queue_id in held.destinations.iter().filter(|queue_id| !excluded.contains(queue_id)) {
        if !is_replaced(step, queue_id, &held.row, held.row.version_or(sequence))? {
            destinations.push(queue_id);
        }
    }

    let runs = HeldRun::find(step, holding, sequence, &found.ticket, &held.row);
    schedule_copies(step, &held, &destinations, tally)?;
    for run in runs {
        run.track_routed(step, destinations.iter().copied())?;
    }
    remove_as_routed(step, &held)?;

    let (messages, copies) = tally.copied.entry(name).or_default();
    *messages += 1;
    *copies += destinations.len() as u64;
    Ok(())
}

/// Returns whether a queue has, or has finished, a newer message that replaces this one for good.
fn is_replaced(step: &mut Step<'_, impl Store>, queue_id: u64, row: &MessageRecord, version: u64) -> StoreResult<bool> {
    let arrival = Arrival { queue: &step.queues[queue_id], row, version, now_ms: step.clock.now_ms() };
    Ok(arrival.replacements(step.store, step.recall_patterns, &mut 0)?.is_some())
}

/// Returns whether a delayed exchange holds a newer message that would have replaced an early copy, had it stayed there.
fn has_held_replacement(
    step: &mut Step<'_, impl Store>,
    queue_id: u64,
    copy: &MessageRecord,
    version: u64,
) -> StoreResult<bool> {
    let page = step.contents(queue_id).with_id(step.store, &copy.content.message_id, version)?;
    let queue = &step.queues[queue_id];

    Ok(page.entries.iter().any(|(sequence, entry)| {
        let Entry::Held(held) = entry else { return false };
        let newer = &held.row;
        newer.version_or(*sequence) > version
            && newer.replaces_in(queue_id)
            && (&newer.exchange, &newer.routing_key) == (&copy.exchange, &copy.routing_key)
            && step.recall_patterns.allows(newer.recall_pattern.as_deref(), &queue.name)
    }))
}

/// Stores the copies without resolving their conflicts. The message that a copy meets today may be gone by its due
/// time, so dropping either could lose one that would have run.
fn schedule_copies(
    step: &mut Step<'_, impl Store>,
    held: &Held,
    destinations: &[u64],
    tally: &mut Tally,
) -> StoreResult<()> {
    if destinations.is_empty() {
        return Ok(());
    }
    let ticket = &held.found.ticket;
    let position = held.found.position;

    // A copy that was ready would be leased to a consumer of the old cluster.
    let due_at_ms = position.due_at_ms.max(step.clock.now_ms() + 1);
    let mut draft = Draft::moved(held.row.clone(), ticket, Due::Inherited(due_at_ms));
    draft.row.is_tracked = !draft.row.deaths.is_empty();
    draft.row.preserve_version(position.sequence);
    draft.share_body(step.store, step.meta, destinations.len())?;

    for &queue_id in destinations {
        let mut copy = fan_out::copy_for(step, queue_id, draft.clone());
        if copy.on_conflict.is_some() {
            step.queues.modify(queue_id).record_version(copy.row.version);
            tally.count_unresolved(&step.queues[queue_id].name);
        }
        if ticket.group != 0 {
            copy.row.rank_offset = step.meta.next_sequence() - position.ranked(ticket.rank_offset).sequence;
        }

        // `insert` resolves no conflict, but with one it does not reject the copy because the queue is full today.
        copy.on_conflict = Some(OnConflict::default());
        enqueue::insert(step, queue_id, copy)?;
    }
    Ok(())
}

fn remove_as_routed(step: &mut Step<'_, impl Store>, held: &Held) -> StoreResult<()> {
    let Held { holding, found, .. } = held;
    let sequence = found.position.sequence;
    reschedule::withdraw(step, *holding, found)?;
    removal::end(step, *holding, sequence, &found.ticket, Removal::Routed)?;
    step.queues.modify(*holding).totals.routed += 1;

    // The copies exist already, so the departure must not be routed.
    if let Some(departure) = step.scratch.departures.pop_back() {
        debug_assert_eq!((departure.queue_id, departure.sequence), (*holding, sequence), "the last departure");
        removal::record_departure(step, &departure, Disposition::None);
    }
    removal::erase(step, *holding, sequence, &found.ticket)
}

impl Tally {
    fn count_unresolved(&mut self, queue: &str) {
        *self.unresolved.entry(queue.to_owned()).or_default() += 1;
    }

    fn changes(self) -> Vec<Change> {
        let mut changes = Vec::new();
        for (holding_queue, (messages, copies)) in self.copied {
            changes.push(Change::HeldCopied { holding_queue, messages, copies });
        }
        for (holding_queue, messages) in self.without_route {
            changes.push(Change::HeldWithoutRoute { holding_queue, messages });
        }
        for (queue, messages) in self.unresolved {
            changes.push(Change::ConflictsNotResolved { queue, messages });
        }
        changes
    }
}
