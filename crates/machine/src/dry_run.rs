//! A dry run of a revision, or a redrive, by filter: it goes the same way, and only counts.

use crate::body::read_row;
use crate::command::{Filter, RedriveMatching, ReviseMatching};
use crate::key::Position;
use crate::limits::{LOOK_BYTES_MAX, REVISE_STEP_MAX};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, Stayed};
use crate::state::Queue;
use crate::store::{StoreError, StoreRead};
use crate::value::Value;
use crate::walk::{self, Cursor, Phase, Plan};

/// What a step has seen so far.
#[derive(Debug, Default)]
struct Seen {
    examined: u64,
    revised: u64,
    leased: u64,
    unchanged: i64,
    stayed: Stayed,
    bytes_read: u64,
}

/// A dry run, as one step sees it.
struct DryRun<'a, R> {
    machine: &'a Machine,
    store: &'a R,
    queue: &'a Queue,
    filter: &'a Filter,
    plan: Plan,
    revoke: bool,
    now_ms: u64,
    seen: Seen,
}

impl Machine {
    /// Counts what a step of a revision by filter would do, at machine time `now_ms`, and does nothing. It looks at no more
    /// than the step would, and is answered as the step is: `revised` are those that would be, and `next`, as the cursor of
    /// the next command, is where to go on. Nothing that is published meanwhile is counted.
    pub fn count_matching(
        &self,
        store: &impl StoreRead,
        command: &ReviseMatching,
        now_ms: u64,
    ) -> Result<Reply, StoreError> {
        let Some(queue) = self.queue_names.get(&command.queue).and_then(|id| self.queues.get(id)) else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() }));
        };
        let Some(revision) = command.revision else { return Ok(Reply::Refused(Refusal::NothingToDo)) };
        let cursor = match Cursor::of(&command.cursor, queue.id, now_ms, self.meta.last_sequence) {
            Ok(cursor) => cursor,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let (filter, revoke) = (&command.filter, command.revoke);
        let plan = Plan::Revise(walk::revision_since(revision, cursor.started_ms));
        let run = DryRun { machine: self, store, queue, filter, plan, revoke, now_ms, seen: Seen::default() };
        run.take_step(cursor)
    }

    /// The same for a redrive. Whether there will be room for the messages is not looked at.
    pub fn count_redrive(
        &self,
        store: &impl StoreRead,
        command: &RedriveMatching,
        now_ms: u64,
    ) -> Result<Reply, StoreError> {
        let (queue_id, to) = match self.find_redrive(command) {
            Ok(found) => found,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let Some(queue) = self.queues.get(&queue_id) else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() }));
        };
        let cursor = match Cursor::of(&command.cursor, queue_id, now_ms, self.meta.last_sequence) {
            Ok(cursor) => cursor,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let (filter, plan) = (&command.filter, Plan::Redrive(to));
        let run = DryRun { machine: self, store, queue, filter, plan, revoke: false, now_ms, seen: Seen::default() };
        run.take_step(cursor)
    }
}

impl<R: StoreRead> DryRun<'_, R> {
    fn take_step(mut self, mut cursor: Cursor) -> Result<Reply, StoreError> {
        let next = self.go_on(&mut cursor)?.then(|| cursor.encode());
        let Seen { examined, revised, leased, unchanged, stayed, .. } = self.seen;
        Ok(Reply::RevisedMatching { examined, revised, leased, unchanged, stayed, next })
    }

    /// Goes on until enough was looked at. True: there is more.
    fn go_on(&mut self, cursor: &mut Cursor) -> Result<bool, StoreError> {
        loop {
            let is_wanted = self.filter.wants(cursor.phase);
            let rows = if is_wanted { walk::rows(self.store, self.queue, self.filter, cursor)? } else { Vec::new() };
            if rows.is_empty() {
                if cursor.next_phase(self.plan) {
                    continue;
                }
                return Ok(false);
            }
            for (row_key, value) in rows {
                self.look(cursor, &row_key, value)?;
                cursor.pass(&row_key);
                if self.seen.examined >= REVISE_STEP_MAX as u64 || self.seen.bytes_read >= LOOK_BYTES_MAX {
                    return Ok(true);
                }
            }
        }
    }

    fn look(&mut self, cursor: &Cursor, row_key: &[u8], value: Value) -> Result<(), StoreError> {
        self.seen.examined += 1;
        let (position, ticket, is_left) = if cursor.phase == Phase::Leased {
            let sequence = walk::leased_sequence(row_key)?;
            let Some(lease) = self.queue.leases.get(&sequence) else { return Ok(()) };
            (Position { ready_at_ms: lease.ready_at_ms, sequence }, lease.ticket, false)
        } else {
            let located = walk::located_at(self.store, self.queue.id, cursor.phase, row_key, value)?;
            let Some(located) = located else { return Ok(()) };
            (located.position, located.ticket, self.plan.leaves_alone(&located, self.now_ms))
        };
        if position.sequence > cursor.last_sequence {
            return Ok(());
        }
        self.seen.bytes_read = self.seen.bytes_read.saturating_add(self.filter.bytes_read(&ticket));
        if !self.filter.matches(self.store, self.queue.id, position, &ticket)? {
            return Ok(());
        }
        if is_left {
            self.seen.unchanged += i64::from(matches!(self.plan, Plan::Revise(_)));
            return Ok(());
        }
        if cursor.phase == Phase::Leased && !self.revoke {
            self.seen.leased += 1;
            return Ok(());
        }
        if let Plan::Redrive(to) = self.plan {
            self.seen.bytes_read = self.seen.bytes_read.saturating_add(ticket.bytes);
            let Some(message) = read_row(self.store, self.queue.id, position.sequence)? else { return Ok(()) };
            if let Err(stay) = self.machine.redrive_target(self.queue.id, &message, to) {
                self.seen.stayed.add(stay);
                return Ok(());
            }
        }
        self.seen.revised += 1;
        Ok(())
    }
}
