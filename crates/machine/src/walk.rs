//! Going through the messages of a queue that a filter chooses: what comes in which order, and where a run stands.

use bytes::{BufMut, Bytes, BytesMut};

use crate::body::read_row;
use crate::command::{Filter, Reschedule, Revision};
use crate::key::{self, Position};
use crate::machine::malformed;
use crate::record::{self, Ticket};
use crate::reply::Refusal;
use crate::revise::{Located, locate, scheduled_ticket};
use crate::row_key::RowKey;
use crate::state::Queue;
use crate::store::{StoreError, StoreRead, Table};
use crate::value::Value;

/// Rows that are read at once.
const PAGE: usize = 250;

/// What a run goes through, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Phase {
    Scheduled = 1,
    Waiting = 2,
    Ready = 3,
    Leased = 4,
}

/// What a run does with the messages that it meets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Plan {
    Revise(Revision),
    /// To the queue with this id; none: each to the one that it died in last.
    Redrive(Option<u64>),
}

impl Plan {
    /// What comes after a phase. In their new queue those redriven of one ordering group stand in the order in which they
    /// came: so whose turn it is goes before those that wait. (Of these, one of a higher priority than it may move up to where the
    /// run has been, and is left to another run.)
    fn next(self, phase: Phase) -> Option<Phase> {
        match (self, phase) {
            (Plan::Revise(_), Phase::Scheduled) => Some(Phase::Waiting),
            (Plan::Revise(_), Phase::Waiting) => Some(Phase::Ready),
            (Plan::Redrive(_), Phase::Scheduled) => Some(Phase::Ready),
            (Plan::Redrive(_), Phase::Ready) => Some(Phase::Waiting),
            (Plan::Revise(_), Phase::Ready) | (Plan::Redrive(_), Phase::Waiting) => Some(Phase::Leased),
            (_, Phase::Leased) => None,
        }
    }

    /// True for a message that it has nothing to do with: one that is where it is to go already, and would be met again and
    /// again; or one that is to be redriven and has expired, though no pulse has come for it.
    pub fn leaves_alone(self, located: &Located, now_ms: u64) -> bool {
        match self {
            Plan::Revise(Revision::Reschedule(to)) => {
                let due_ms = to.deliver_at_ms;
                if located.is_scheduled { located.position.ready_at_ms == due_ms } else { due_ms <= now_ms }
            }
            Plan::Revise(Revision::Recall(_) | Revision::ExpireNow(_)) => false,
            Plan::Redrive(_) => located.ticket.is_expired(now_ms),
        }
    }
}

/// Where a run stands.
#[derive(Debug, Clone)]
pub(crate) struct Cursor {
    pub phase: Phase,
    /// Machine time at the run's beginning, which a delay counts from.
    pub started_ms: u64,
    /// Messages that came later are left alone, so that the run ends.
    pub last_sequence: u64,
    /// The first row of the phase that was not looked at; empty: all of them.
    pub from: Bytes,
}

impl Cursor {
    /// Where the next step of a run begins, if its first one begins, or began, with what is given.
    pub fn of(given: &Bytes, queue_id: u64, started_ms: u64, last_sequence: u64) -> Result<Cursor, Refusal> {
        if given.is_empty() {
            return Ok(Cursor { phase: Phase::Scheduled, started_ms, last_sequence, from: Bytes::new() });
        }
        let cursor = Cursor::decode(given).ok_or(Refusal::BadCursor)?;
        let is_ours = cursor.from.is_empty() || cursor.from.starts_with(&queue_id.to_be_bytes());
        if is_ours { Ok(cursor) } else { Err(Refusal::BadCursor) }
    }

    /// Goes on behind a row.
    pub fn pass(&mut self, row_key: &[u8]) {
        let mut from = BytesMut::from(row_key);
        from.put_u8(0);
        self.from = from.freeze();
    }

    /// Goes on with the next phase. False: there is none.
    pub fn next_phase(&mut self, plan: Plan) -> bool {
        let Some(next) = plan.next(self.phase) else { return false };
        (self.phase, self.from) = (next, Bytes::new());
        true
    }

    pub fn encode(&self) -> Bytes {
        let mut buffer = BytesMut::with_capacity(17 + self.from.len());
        buffer.put_u8(self.phase as u8);
        buffer.put_u64(self.started_ms);
        buffer.put_u64(self.last_sequence);
        buffer.put_slice(&self.from);
        buffer.freeze()
    }

    fn decode(text: &Bytes) -> Option<Cursor> {
        let phase = match text.first()? {
            1 => Phase::Scheduled,
            2 => Phase::Waiting,
            3 => Phase::Ready,
            4 => Phase::Leased,
            _ => return None,
        };
        let (started_ms, last_sequence) = key::parse_message(text.get(1..17)?)?;
        Some(Cursor { phase, started_ms, last_sequence, from: text.slice(17..) })
    }
}

/// The next rows of the phase.
pub(crate) fn rows(
    store: &impl StoreRead,
    queue: &Queue,
    filter: &Filter,
    cursor: &Cursor,
) -> Result<Vec<(RowKey, Value)>, StoreError> {
    let (table, first) = match cursor.phase {
        Phase::Scheduled => (Table::Due, filter.first_due(queue.id)),
        Phase::Waiting => (Table::Waiting, Bytes::copy_from_slice(&key::id(queue.id))),
        Phase::Ready => {
            let Some((priority, head)) = queue.lane_heads().next() else { return Ok(Vec::new()) };
            (Table::Ready, Bytes::copy_from_slice(&key::ready(queue.id, priority, head)))
        }
        Phase::Leased => return Ok(leased_rows(queue, &cursor.from)),
    };
    let until = match cursor.phase {
        Phase::Scheduled => filter.last_due(queue.id),
        _ => Bytes::copy_from_slice(&key::id(queue.id.saturating_add(1))),
    };
    store.scan(table, &first.max(cursor.from.clone()), &until, PAGE)
}

/// Leases are in memory: their keys are made, not read.
fn leased_rows(queue: &Queue, from: &Bytes) -> Vec<(RowKey, Value)> {
    // The cursor is the last key and a zero byte.
    let after = from.get(..16).and_then(key::parse_message).map(|(_, sequence)| sequence);
    let leases = queue.leases.from(&after.map_or(0, |after| after.saturating_add(1)));
    let row = |sequence: &u64| (RowKey::from(&key::message(queue.id, *sequence)[..]), Bytes::new().into());
    leases.take(PAGE).map(|(sequence, _)| row(sequence)).collect()
}

/// The sequence that a row of the leased phase names.
pub(crate) fn leased_sequence(row_key: &[u8]) -> Result<u64, StoreError> {
    let (_, sequence) = key::parse_message(row_key).ok_or_else(|| malformed(Table::Leases, row_key))?;
    Ok(sequence)
}

/// What a row of another phase says of its message. `None`: it is gone by what was done since the page was read.
pub(crate) fn located_at(
    store: &impl StoreRead,
    queue_id: u64,
    phase: Phase,
    row_key: &[u8],
    value: Value,
) -> Result<Option<Located>, StoreError> {
    let (table, position) = match phase {
        Phase::Scheduled => {
            let (ready_at_ms, sequence) = key::parse_triple(row_key).ok_or_else(|| malformed(Table::Due, row_key))?;
            let position = Position { ready_at_ms, sequence };
            // The release timer is enough, and most have one.
            if let Some(ticket) = scheduled_ticket(store, queue_id, position, 0)? {
                return Ok(Some(Located { is_scheduled: true, position, ticket }));
            }
            return locate(store, queue_id, sequence);
        }
        Phase::Waiting => (Table::Waiting, key::parse_waiting(row_key)),
        Phase::Ready | Phase::Leased => (Table::Ready, key::parse_ready(row_key)),
    };
    let position = position.ok_or_else(|| malformed(table, row_key))?;
    if store.get(table, row_key)?.is_none() {
        return Ok(None);
    }
    Ok(Some(Located { is_scheduled: false, position, ticket: record::decode(table, value)? }))
}

/// The same revision for all steps of a run: a delay counts from the run's beginning.
pub(crate) fn revision_since(revision: Revision, started_ms: u64) -> Revision {
    match revision {
        Revision::Reschedule(to) => {
            Revision::Reschedule(Reschedule { delay_ms: 0, deliver_at_ms: to.due_ms(started_ms).max(1) })
        }
        other => other,
    }
}

impl Filter {
    /// True if it chooses a message, whatever its state.
    pub(crate) fn matches(
        &self,
        store: &impl StoreRead,
        queue_id: u64,
        position: Position,
        ticket: &Ticket,
    ) -> Result<bool, StoreError> {
        let priorities = self.priority_min..=self.priority_max.unwrap_or(u8::MAX.into());
        if !self.wants_due(position.ready_at_ms) || !priorities.contains(&ticket.priority) {
            return Ok(false);
        }
        if self.headers.is_empty() {
            return Ok(true);
        }
        let Some(message) = read_row(store, queue_id, position.sequence)? else { return Ok(false) };
        let headers = &message.content.headers;
        Ok(self.headers.iter().all(|(name, value)| headers.get(name) == Some(value)))
    }

    /// True if it may choose messages that are due, or became ready, at this time.
    pub(crate) fn wants_due(&self, ready_at_ms: u64) -> bool {
        ready_at_ms >= self.due_from_ms && (self.due_before_ms == 0 || ready_at_ms < self.due_before_ms)
    }

    /// How many bytes are read to tell whether it chooses a message: a row is read with its body.
    pub(crate) fn bytes_read(&self, ticket: &Ticket) -> u64 {
        if self.headers.is_empty() { 0 } else { ticket.size() }
    }

    /// The first key of a queue's scheduled messages that it may choose.
    pub(crate) fn first_due(&self, queue_id: u64) -> Bytes {
        Bytes::copy_from_slice(&key::due(queue_id, Position { ready_at_ms: self.due_from_ms, sequence: 0 }))
    }

    /// The key behind all of a queue's scheduled messages that it may choose.
    pub(crate) fn last_due(&self, queue_id: u64) -> Bytes {
        match self.due_before_ms {
            0 => Bytes::copy_from_slice(&key::id(queue_id.saturating_add(1))),
            before_ms => Bytes::copy_from_slice(&key::due(queue_id, Position { ready_at_ms: before_ms, sequence: 0 })),
        }
    }

    /// True if it may choose messages of the phase.
    pub(crate) fn wants(&self, phase: Phase) -> bool {
        let is_any = !self.scheduled && !self.ready && !self.leased;
        is_any
            || match phase {
                Phase::Scheduled => self.scheduled,
                Phase::Waiting | Phase::Ready => self.ready,
                Phase::Leased => self.leased,
            }
    }
}
