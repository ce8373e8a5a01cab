//! Revising, or redriving, all messages of a queue that match a filter, in bounded steps.
//!
//! A run goes through the queue's messages state by state: scheduled ones in due order, those that wait for others of
//! their group, ready ones, leased ones. Each step ends with a cursor that says where it stands. Those that
//! wait come before the ready ones, because recalling a ready one may move a waiting one up to before the cursor; but see
//! [`Plan::next`] for a redrive.

use bytes::Bytes;

use crate::command::{Filter, RedriveMatching, ReviseMatching, Revision};
use crate::key::{self, Position};
use crate::limits::{REVISE_BYTES_MAX, REVISE_STEP_MAX};
use crate::machine::Step;
use crate::record::Ticket;
use crate::reply::{Reply, RevisionOutcome, Stayed};
use crate::row_key::RowKey;
use crate::store::{Store, StoreError, Table};
use crate::value::Value;
use crate::walk::{self, Cursor, Phase, Plan};

/// What a step has done so far.
#[derive(Debug, Default)]
struct Progress {
    examined: u64,
    revised: u64,
    leased: u64,
    unchanged: i64,
    stayed: Stayed,
    /// Messages are read with their bodies: for their headers, and by a redrive, which writes most of them anew.
    bytes_read: u64,
}

/// A run, as one step sees it.
struct Run<'a> {
    queue_id: u64,
    filter: &'a Filter,
    plan: Plan,
    revoke: bool,
    last_sequence: u64,
    /// The last row of the phase that was read; what is moved to before it is not met there.
    read_until: Bytes,
    progress: Progress,
}

impl<S: Store> Step<'_, S> {
    pub fn revise_matching(&mut self, command: &ReviseMatching) -> Result<Reply, StoreError> {
        let (queue_id, revision) = match self.find_revision(&command.queue, command.revision) {
            Ok(found) => found,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let cursor = match Cursor::of(&command.cursor, queue_id, self.now_ms(), self.machine.meta.last_sequence) {
            Ok(cursor) => cursor,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let plan = Plan::Revise(walk::revision_since(revision, cursor.started_ms));
        self.take_step(queue_id, &command.filter, plan, command.revoke, cursor)
    }

    pub fn redrive_matching(&mut self, command: &RedriveMatching) -> Result<Reply, StoreError> {
        let (queue_id, to) = match self.machine.find_redrive(command) {
            Ok(found) => found,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        let cursor = match Cursor::of(&command.cursor, queue_id, self.now_ms(), self.machine.meta.last_sequence) {
            Ok(cursor) => cursor,
            Err(refusal) => return Ok(Reply::Refused(refusal)),
        };
        self.take_step(queue_id, &command.filter, Plan::Redrive(to), false, cursor)
    }

    fn take_step(
        &mut self,
        queue_id: u64,
        filter: &Filter,
        plan: Plan,
        revoke: bool,
        mut cursor: Cursor,
    ) -> Result<Reply, StoreError> {
        let (last_sequence, progress) = (cursor.last_sequence, Progress::default());
        let mut run = Run { queue_id, filter, plan, revoke, last_sequence, read_until: Bytes::new(), progress };
        let next = self.run(&mut run, &mut cursor)?.then(|| cursor.encode());
        let Progress { examined, revised, leased, unchanged, stayed, .. } = run.progress;
        Ok(Reply::RevisedMatching { examined, revised, leased, unchanged, stayed, next })
    }

    /// Goes on until enough was looked at. True: there is more.
    fn run(&mut self, run: &mut Run<'_>, cursor: &mut Cursor) -> Result<bool, StoreError> {
        loop {
            let rows = self.rows(run, cursor)?;
            if rows.is_empty() {
                if cursor.next_phase(run.plan) {
                    continue;
                }
                return Ok(false);
            }
            run.read_until = rows.last().map(|(row_key, _)| Bytes::copy_from_slice(row_key)).unwrap_or_default();
            for (row_key, value) in rows {
                run.progress.examined += 1;
                self.visit(run, cursor.phase, &row_key, value)?;
                cursor.pass(&row_key);
                if run.progress.bytes_read >= REVISE_BYTES_MAX {
                    return Ok(true);
                }
            }
            if run.progress.examined >= REVISE_STEP_MAX as u64 {
                return Ok(true);
            }
        }
    }

    /// The next rows of the phase.
    fn rows(&mut self, run: &Run<'_>, cursor: &Cursor) -> Result<Vec<(RowKey, Value)>, StoreError> {
        if !run.filter.wants(cursor.phase) {
            return Ok(Vec::new());
        }
        if matches!(cursor.phase, Phase::Ready | Phase::Leased) {
            // Builds before wrote the queue's row then, and replicas must do the same.
            self.queue(run.queue_id);
        }
        let Some(queue) = self.machine.queues.get(&run.queue_id) else { return Ok(Vec::new()) };
        walk::rows(self.store, queue, run.filter, cursor)
    }

    fn visit(&mut self, run: &mut Run<'_>, phase: Phase, row_key: &[u8], value: Value) -> Result<(), StoreError> {
        if phase == Phase::Leased {
            return self.visit_leased(run, walk::leased_sequence(row_key)?);
        }
        let Some(located) = walk::located_at(self.store, run.queue_id, phase, row_key, value)? else { return Ok(()) };
        if !self.is_chosen(run, located.position, &located.ticket)? {
            return Ok(());
        }
        match run.plan {
            plan if plan.leaves_alone(&located, self.now_ms()) => {
                run.progress.unchanged += i64::from(matches!(plan, Plan::Revise(_)));
            }
            Plan::Revise(revision) => {
                run.progress.revised += 1;
                self.take_out(run.queue_id, &located)?;
                self.carry_out(run.queue_id, located.position, located.ticket, revision)?;
                if phase == Phase::Scheduled && self.comes_again(run, located.position.sequence, revision)? {
                    run.progress.unchanged -= 1;
                }
            }
            Plan::Redrive(to) => {
                run.progress.bytes_read = run.progress.bytes_read.saturating_add(located.ticket.bytes);
                match self.redrive(run.queue_id, &located, to)? {
                    Ok(()) => run.progress.revised += 1,
                    Err(stay) => run.progress.stayed.add(stay),
                }
            }
        }
        Ok(())
    }

    fn is_chosen(&self, run: &mut Run<'_>, position: Position, ticket: &Ticket) -> Result<bool, StoreError> {
        if position.sequence > run.last_sequence {
            return Ok(false);
        }
        if self.machine.has_turns() {
            run.progress.bytes_read = run.progress.bytes_read.saturating_add(run.filter.bytes_read(ticket));
        }
        run.filter.matches(self.store, run.queue_id, position, ticket)
    }

    /// True if the run will meet a message that was scheduled once more, where it has been moved.
    fn comes_again(&self, run: &Run<'_>, sequence: u64, revision: Revision) -> Result<bool, StoreError> {
        let Revision::Reschedule(to) = revision else { return Ok(false) };
        let now_ms = self.now_ms();
        let ready_at_ms = to.due_ms(now_ms).max(now_ms);
        if !run.filter.wants_due(ready_at_ms) {
            return Ok(false);
        }
        // It may have expired by being moved.
        if ready_at_ms > now_ms {
            let row_key = key::due(run.queue_id, Position { ready_at_ms, sequence });
            return Ok(row_key[..] > run.read_until[..] && self.store.get(Table::Due, &row_key)?.is_some());
        }
        Ok(run.filter.wants(Phase::Ready) && self.locate(run.queue_id, sequence)?.is_some())
    }

    fn visit_leased(&mut self, run: &mut Run<'_>, sequence: u64) -> Result<(), StoreError> {
        let Some(lease) = self.queue(run.queue_id).leases.get(&sequence).copied() else { return Ok(()) };
        let position = Position { ready_at_ms: lease.ready_at_ms, sequence };
        if !self.is_chosen(run, position, &lease.ticket)? {
            return Ok(());
        }
        let outcome = match run.plan {
            Plan::Revise(revision) => self.revise_leased(run.queue_id, sequence, revision, run.revoke)?,
            Plan::Redrive(_) => RevisionOutcome::Leased,
        };
        match outcome {
            RevisionOutcome::Leased => run.progress.leased += 1,
            _ => run.progress.revised += 1,
        }
        Ok(())
    }
}
