//! What moves by time alone: releases, expiries, lease and session timeouts, and the sweeping of deleted
//! queues. All of it happens here, in answer to a pulse, and in bounded steps.

use bytes::Bytes;

use crate::ending::Ending;
use crate::key::{self, Position, Timer, TimerKind};
use crate::lifecycle::{Return, expires_scheduled, release_timer};
use crate::limits::RELEASE_STEP_MAX;
use crate::machine::{Machine, Step, malformed};
use crate::owner::Good;
use crate::record::{self, ExpiryRecord, ForgetRecord, MessageRecord, PlaceRecord, Ticket};
use crate::reply::{Released, Reply};
use crate::row_key::RowKey;
use crate::state::Consumer;
use crate::store::{Store, StoreError, Table};
use crate::value::Value;

/// A sweep reads messages with their bodies, so it goes by bytes too, and in pages that fit in memory even with
/// the largest bodies.
const SWEEP_BYTES_MAX: usize = 8 * 1024 * 1024;
const SWEEP_PAGE: usize = 8;

/// A timer that is due.
struct Due {
    /// When, in machine time.
    wall_ms: u64,
    timer: Timer,
    table: Table,
    row_key: RowKey,
    value: Value,
}

impl<S: Store> Step<'_, S> {
    pub fn release(&mut self) -> Result<Reply, StoreError> {
        self.catch_up()?;
        let mut budget = RELEASE_STEP_MAX;
        budget -= self.work_off_setting()?;
        budget -= self.fire_timers(budget)?;
        budget -= self.end_overdue_leases(budget)?;
        budget -= self.end_overdue_sessions(budget)?;
        // What has ended must be worked off before its queue may go.
        self.settle()?;
        self.sweep_deleted(budget)?;
        Ok(Reply::Done)
    }

    fn fire_timers(&mut self, limit: usize) -> Result<usize, StoreError> {
        if !self.is_timer_due() {
            return Ok(0);
        }
        let mut fired = 0;
        for Due { timer, table, row_key, value, .. } in self.due_timers(limit)? {
            if self.has_spent_all() {
                break;
            }
            fired += 1;
            // An earlier one of this step may have taken it away; releases are not taken away by time.
            if timer.kind != TimerKind::Release && self.store.get(table, &row_key)?.is_none() {
                continue;
            }
            self.raise_floor(table, &row_key);
            // Machine time was set forward since it was put, and elapsed time is not there yet.
            if table == Table::Timers && self.has_windows() && timer.at_ms > self.elapsed_ms() && self.is_window(timer)
            {
                self.move_window(timer, value);
                continue;
            }
            self.store.delete(table, &row_key);
            let forget = |value| record::decode::<ForgetRecord>(table, value);
            match timer.kind {
                TimerKind::Release => self.fire_release(timer, value)?,
                TimerKind::Expire => self.fire_expiry(timer, value)?,
                TimerKind::Dedupe => self.fire_dedupe(timer, &forget(value)?)?,
                TimerKind::Producer => self.fire_producer(&forget(value)?)?,
                TimerKind::Schedule => self.fire_or_line_up(timer)?,
                TimerKind::IdleQueue => self.fire_idle(timer.queue),
                TimerKind::Death => self.fire_death(timer, value)?,
            }
        }
        self.machine.find_next_timer(self.store)?;
        self.machine.find_next_window(self.store)?;
        Ok(fired)
    }

    fn is_timer_due(&self) -> bool {
        let Machine { next_timer_ms, next_window_ms, .. } = &*self.machine;
        next_timer_ms.is_some_and(|next_ms| next_ms <= self.now_ms())
            || next_window_ms.is_some_and(|next_ms| next_ms <= self.elapsed_ms())
    }

    /// The first timers of both tables that are due, in order of machine time.
    fn due_timers(&self, limit: usize) -> Result<Vec<Due>, StoreError> {
        let mut due = Vec::new();
        let now_ms = self.now_ms();
        if self.machine.next_timer_ms.is_some_and(|next_ms| next_ms <= now_ms) {
            self.due_of(Table::Timers, &self.machine.meta.timer_floor, now_ms, limit, &mut due)?;
        }
        let elapsed_ms = self.elapsed_ms();
        if let Some(time) = &self.machine.meta.time
            && self.machine.next_window_ms.is_some_and(|next_ms| next_ms <= elapsed_ms)
        {
            self.due_of(Table::Windows, &time.window_floor, elapsed_ms, limit, &mut due)?;
            due.sort_by_key(|due| Timer { at_ms: due.wall_ms, ..due.timer });
            due.truncate(limit);
        }
        Ok(due)
    }

    fn due_of(
        &self,
        table: Table,
        floor: &[u8],
        until_ms: u64,
        limit: usize,
        due: &mut Vec<Due>,
    ) -> Result<(), StoreError> {
        let until = key::timers_from(until_ms.saturating_add(1));
        for (row_key, value) in self.store.scan(table, floor, &until, limit)? {
            let timer = Timer::parse(&row_key).ok_or_else(|| malformed(table, &row_key))?;
            let wall_ms = if table == Table::Windows { self.machine.to_wall(timer.at_ms) } else { timer.at_ms };
            due.push(Due { wall_ms, timer, table, row_key, value });
        }
        Ok(())
    }

    /// From here on no timer of the table stands at or before this one.
    fn raise_floor(&mut self, table: Table, row_key: &[u8]) {
        let floor = Bytes::from([row_key, &[0]].concat());
        let Some(time) = &mut self.machine.meta.time else {
            self.machine.meta.timer_floor = floor;
            return;
        };
        if table == Table::Windows {
            time.window_floor = floor;
            return;
        }
        if floor >= time.spent_floor {
            time.spent_floor = Bytes::new();
        }
        self.machine.meta.timer_floor = floor;
    }

    fn fire_release(&mut self, timer: Timer, value: Value) -> Result<(), StoreError> {
        if self.machine.queue_name(timer.queue).is_none() {
            return Ok(());
        }
        let ticket: Ticket = record::decode(Table::Timers, value)?;
        self.queue(timer.queue).counts.scheduled -= 1;
        self.applied.released.push(Released { queue: timer.queue, due_ms: timer.at_ms });
        let position = Position { ready_at_ms: timer.at_ms, sequence: timer.sequence };
        self.remove_due(timer.queue, position);
        if ticket.passes_on {
            self.end(timer.queue, timer.sequence, &ticket, Ending::PassedOn)?;
            // At once: what is due later is not to overtake it when the step has done all that it may.
            return self.settle();
        }
        self.admit(timer.queue, position, ticket, None)
    }

    fn fire_expiry(&mut self, timer: Timer, value: Value) -> Result<(), StoreError> {
        let Some(queue) = self.machine.queues.get(&timer.queue).filter(|queue| !queue.deleted) else { return Ok(()) };
        if queue.leases.contains_key(&timer.sequence) {
            return Ok(());
        }
        let expiry: ExpiryRecord = record::decode(Table::Timers, value)?;
        let position = Position { ready_at_ms: expiry.ready_at_ms, sequence: timer.sequence };
        if expires_scheduled(position, &expiry.ticket) {
            self.queue(timer.queue).counts.scheduled -= 1;
            self.remove_due(timer.queue, position);
        } else {
            // Its release timer has fired before: releases come first, in order of time.
            self.remove_ready(timer.queue, position, &expiry.ticket)?;
            if self.machine.remembers_outcomes() {
                // The timer does not know whether it was to be delivered alone meanwhile, and others wait behind it.
                self.unsettled.insert(timer.queue);
            }
        }
        self.expire(timer.queue, timer.sequence, &expiry.ticket)
    }

    fn end_overdue_leases(&mut self, limit: usize) -> Result<usize, StoreError> {
        let elapsed_ms = self.elapsed_ms();
        let mut ended = 0;
        while ended < limit
            && let Some((deadline_ms, queue_id, sequence)) = self.machine.lease_deadlines.first().copied()
            && deadline_ms <= elapsed_ms
        {
            ended += 1;
            let Some(lease) = self.end_lease(queue_id, sequence) else {
                return Err(StoreError::Corrupt {
                    table: Table::Leases,
                    reason: format!("no lease of message {sequence} in queue {queue_id}, though it has a deadline"),
                });
            };
            if self.machine.queue_name(queue_id).is_some() {
                self.bring_back(queue_id, sequence, lease, Return::AfterBackoff)?;
                self.dispatch(queue_id)?;
                self.wake(queue_id);
            }
        }
        Ok(ended)
    }

    fn end_overdue_sessions(&mut self, limit: usize) -> Result<usize, StoreError> {
        let elapsed_ms = self.elapsed_ms();
        let mut spent = 0;
        while spent < limit
            && let Some((deadline_ms, consumer_key)) = self.machine.session_deadlines.first().copied()
            && deadline_ms <= elapsed_ms
        {
            let keeps_leases = self.machine.consumers.get(&consumer_key).is_some_and(Consumer::keeps_leases);
            let way = if keeps_leases { Return::FromTheDead } else { Return::AfterBackoff };
            // At least one, so that sessions without leases are bounded too.
            spent += self.end_session(consumer_key, limit - spent, way)?.max(1);
        }
        Ok(spent)
    }

    /// Removes rows of deleted queues: up to `limit` messages and queues, and no more bytes than
    /// [`SWEEP_BYTES_MAX`] and one page.
    fn sweep_deleted(&mut self, mut limit: usize) -> Result<(), StoreError> {
        let mut bytes = 0;
        while limit > 0
            && bytes < SWEEP_BYTES_MAX
            && let Some(queue_id) = self.machine.sweeps.first().copied()
        {
            let from = key::message(queue_id, self.queue(queue_id).swept_below);
            let until = key::message(queue_id, u64::MAX);
            let rows = self.store.scan(Table::Messages, &from, &until, limit.min(SWEEP_PAGE))?;
            limit -= rows.len().max(1);
            if rows.is_empty() {
                self.machine.sweeps.remove(&queue_id);
                if let Some(queue) = self.machine.queues.remove(&queue_id) {
                    self.machine.owners.remove(&queue.owner, Good::Queues, 1);
                    queue.endings.delete(self.store, queue_id);
                }
                self.store.delete(Table::Queues, &key::id(queue_id));
            }
            for (row_key, value) in rows {
                let message = record::decode(Table::Messages, value)?;
                bytes += record::encoded_len(&message);
                let (_, sequence) = key::parse_message(&row_key).ok_or_else(|| malformed(Table::Messages, &row_key))?;
                self.sweep_message(queue_id, sequence, message)?;
                self.queue(queue_id).swept_below = sequence + 1;
            }
        }
        Ok(())
    }

    fn sweep_message(&mut self, queue_id: u64, sequence: u64, message: MessageRecord) -> Result<(), StoreError> {
        let message_key = key::message(queue_id, sequence);
        self.store.delete(Table::Messages, &message_key);
        let (mut ready_at_ms, mut expires_at_ms) = (message.ready_at_ms, message.expires_at_ms);
        if let Some(value) = self.store.get(Table::Places, &message_key)? {
            let place: PlaceRecord = record::decode(Table::Places, value)?;
            ready_at_ms = place.ready_at_ms;
            expires_at_ms = place.expires_at_ms.unwrap_or(expires_at_ms);
            self.store.delete(Table::Places, &message_key);
        }
        let position = Position { ready_at_ms, sequence };
        let priority = u8::try_from(message.priority).unwrap_or(u8::MAX);
        self.end_lease(queue_id, sequence);
        self.delete_if_there(Table::Ready, &key::ready(queue_id, priority, position))?;
        self.delete_if_there(Table::Timers, &release_timer(queue_id, position).key())?;
        let ticket = Ticket { expires_at_ms, ..Ticket::default() };
        self.disarm_expiry(queue_id, sequence, &ticket)?;
        if self.delete_if_there(Table::Due, &key::due(queue_id, position))? {
            self.machine.count_due(queue_id, ready_at_ms, -1);
        }
        if !message.group.is_empty() {
            let group = key::hash(&message.group);
            self.delete_if_there(Table::Waiting, &key::waiting(queue_id, group, priority, position))?;
            self.delete_if_there(Table::Groups, &key::group(queue_id, group))?;
        }
        if !message.content.message_id.is_empty() {
            let hash = key::hash(&message.content.message_id);
            self.delete_if_there(Table::MessageIds, &key::message_id(queue_id, hash, sequence))?;
        }
        self.delete_dedupe(queue_id, sequence, &message)?;
        self.drop_share(message.shared_body)
    }

    /// Deletes a row that may be gone already. True: it was there.
    pub fn delete_if_there(&mut self, table: Table, row_key: &[u8]) -> Result<bool, StoreError> {
        let is_there = self.store.get(table, row_key)?.is_some();
        if is_there {
            self.store.delete(table, row_key);
        }
        Ok(is_there)
    }
}
