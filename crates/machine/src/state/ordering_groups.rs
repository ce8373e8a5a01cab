//! Ordering groups, and their rate and concurrency limits.
//!
//! Only a group's first ready message, called its *candidate*, is in the ready index, and only while the group's limits
//! allow a delivery. The other messages wait in [`Table::Waiting`], so that dispatch never has to skip them.
//!
//! With the default concurrency of 1, a delivered candidate becomes the group's *current* message. It occupies the
//! group until it is removed, so that retries keep the order. With a higher concurrency, a message occupies a slot only
//! while it is leased.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::clock::Clock;
use super::queue::Queue;
use super::timers::Timers;
use crate::record::{CandidateRecord, GroupRecord, Ticket};
use crate::store::{
    Position, ReadExt, Store, StoreResult, Table, Timer, TimerKind, WriteExt, corrupt, decode, key, malformed,
};

/// Enforces the order and limits of a queue's groups by moving messages into and out of the ready index.
pub(crate) struct OrderingGroups<'a, S> {
    pub store: &'a mut S,
    pub clock: &'a Clock,
    pub timers: &'a mut Timers,
    pub queue: &'a mut Queue,
    /// Collects the IDs of queues in which a blocked message may have become deliverable.
    pub unblocked: &'a mut BTreeSet<u64>,
}

impl<S: Store> OrderingGroups<'_, S> {
    /// Adds a newly ready message to its group. Returns `true` if the message can be delivered. Otherwise, stores it
    /// until its turn and returns `false`.
    pub fn admit(&mut self, position: Position, ticket: &Ticket) -> StoreResult<bool> {
        let mut group = self.read(ticket.group)?;
        if group.current == position.sequence {
            return self.confirm(position, ticket);
        }
        let new = candidate(position, ticket);
        let is_first = group.candidate.map_or(group.waiting == 0, |old| order(&new) < order(&old));
        // If the rounds have outrun the clock, the message's ready time would put it ahead of every group that has been
        // served. Blocking it lets `update` assign it to the next round.
        let needs_turn = self.queue.settings().round_robin
            && self.queue.throttle.last_turn_ms > self.clock.now_ms()
            && self.queue.ready.has_deliverable();
        let is_deliverable = is_first && !needs_turn && self.may_deliver(&group, false);
        if is_first && let Some(old) = group.candidate.take() {
            let demoted = self.read_ticket(Table::Ready, &candidate_key(self.queue.id, &old))?;
            self.remove_from_lane(order(&old).1, &demoted);
            self.block(&mut group, order(&old).1, demoted);
        }
        if is_deliverable {
            group.candidate = Some(new)
        } else {
            self.block(&mut group, position, *ticket)
        }
        self.update(ticket.group, group)?;
        Ok(is_deliverable)
    }

    /// Checks the limits again for a message that was taken from the ready index, because they may have been lowered.
    /// Blocks the message and returns `false` if it must wait.
    pub fn confirm(&mut self, position: Position, ticket: &Ticket) -> StoreResult<bool> {
        let mut group = self.read(ticket.group)?;
        let is_retry = group.current == position.sequence;
        if self.may_deliver(&group, is_retry) {
            return Ok(true);
        }
        if is_retry {
            group.blocked_retry = Some(candidate(position, ticket))
        } else {
            group.candidate = None
        }
        self.block(&mut group, position, *ticket);
        self.update(ticket.group, group)?;
        Ok(false)
    }

    /// Removes a ready message, whether it is ungrouped, first in its group, or blocked. For a grouped message, the
    /// caller must call [`Self::advance`] next.
    pub fn remove_ready(&mut self, position: Position, ticket: &Ticket) -> StoreResult<()> {
        let mut turn_offset_ms = 0;
        if ticket.group != 0 {
            let mut group = self.read(ticket.group)?;
            let is_blocked_retry = group.blocked_retry.take_if(|it| it.sequence == position.sequence).is_some();
            if let Some(candidate) = group.candidate.filter(|it| it.sequence == position.sequence) {
                // The ticket may be an older copy from an expiry timer.
                turn_offset_ms = candidate.turn_offset_ms;
            } else if is_blocked_retry || group.current != position.sequence {
                self.unblock(&mut group, position, ticket);
                self.write(ticket.group, &group);
                return Ok(());
            }
        }
        self.remove_from_lane(position, &Ticket { turn_offset_ms, ..*ticket });
        Ok(())
    }

    /// Charges a delivery to its group's limits.
    pub fn acquire(&mut self, position: Position, ticket: &Ticket) -> StoreResult<()> {
        let (mut group, settings) = (self.read(ticket.group)?, self.queue.settings());
        if let Some(limit) = settings.group_rate_limit {
            group.bucket.get_or_insert_default().take(limit, self.clock.elapsed_ms());
        }
        if group.current != position.sequence {
            group.candidate = None;
            if settings.group_concurrency_max > 1 { group.leased += 1 } else { group.current = position.sequence }
        }
        if settings.round_robin {
            // Each round takes 1 ms, so fast groups can outrun the clock. Without competition, start again from the clock.
            let turn_ms = self.queue.throttle.last_turn_ms.max(position.with_offset(ticket.turn_offset_ms).ready_at_ms);
            self.queue.throttle.last_turn_ms = if self.queue.ready.has_deliverable() { turn_ms } else { 0 };
        }
        self.update(ticket.group, group)
    }

    /// Frees the slot of a message whose lease has ended, unless it is the group's current message.
    pub fn release(&mut self, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
        let group = self.read(ticket.group)?;
        if group.current == sequence {
            return Ok(());
        }
        self.update(ticket.group, GroupRecord { leased: group.leased - 1, ..group })
    }

    /// Unblocks the next message in a group if the given message was first in that group. The given message must
    /// already have been removed from the ready index.
    pub fn advance(&mut self, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
        let mut group = self.read(ticket.group)?;
        if group.current == sequence {
            group.current = 0;
        } else if group.candidate.take_if(|it| it.sequence == sequence).is_none() {
            return Ok(());
        }
        self.update(ticket.group, group)
    }

    /// Returns the message that [`Self::advance`] would unblock, at its position in the ready index. Changes only
    /// `groups`, in which a series of calls keeps its copies of the groups.
    pub fn preview_advance(
        &self,
        groups: &mut BTreeMap<u64, GroupRecord>,
        sequence: u64,
        ticket: &Ticket,
    ) -> StoreResult<Option<(Position, Ticket)>> {
        let group = match groups.entry(ticket.group) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(self.read(ticket.group)?),
        };
        if group.current == sequence {
            group.current = 0
        } else {
            group.candidate = None
        }
        if group.candidate.is_some() || group.waiting == 0 || !self.may_deliver(group, false) {
            return Ok(None);
        }
        let (position, next) = self.first_blocked(ticket.group, group)?;
        group.waiting -= 1;
        group.waiting_from = Some(candidate(position.successor(), &next));
        let next = self.with_next_turn(position, next);
        group.candidate = Some(candidate(position, &next));
        Ok(Some((position.with_offset(next.turn_offset_ms), next)))
    }

    /// Resumes a rate-limited group whose timer has fired.
    pub fn on_timer(&mut self, id: u64) -> StoreResult<()> {
        self.update(id, GroupRecord { timer_ms: 0, ..self.read(id)? })
    }

    /// Applies changed limits to the next `limit` groups. Returns the number of groups examined.
    pub fn rescan(&mut self, limit: usize) -> StoreResult<usize> {
        let from = key::group(self.queue.id, std::mem::take(&mut self.queue.throttle.rescan_from));
        let rows = self.store.scan(Table::Groups, &from, &key::id(self.queue.id + 1), limit + 1)?;
        let examined = rows.len();
        for (index, (row_key, value)) in rows.into_iter().enumerate() {
            let (_, id) = key::parse_message(&row_key).ok_or_else(|| malformed(Table::Groups, &row_key))?;
            if index == limit {
                self.queue.throttle.rescan_from = id;
            } else {
                self.update(id, decode(Table::Groups, value)?)?;
            }
        }
        Ok(examined)
    }

    /// Returns whether the group has a token and a free slot. The retry of the current message has its own slot.
    fn may_deliver(&self, group: &GroupRecord, is_retry: bool) -> bool {
        let occupied = group.leased + u32::from(group.current != 0 && !is_retry);
        occupied < self.queue.settings().group_concurrency_max.max(1) && self.token_wait_ms(group) == 0
    }

    fn token_wait_ms(&self, group: &GroupRecord) -> u64 {
        let limited = group.bucket.zip(self.queue.settings().group_rate_limit);
        limited.map_or(0, |(bucket, limit)| bucket.wait_ms(limit, self.clock.elapsed_ms()))
    }

    /// Unblocks the messages that the group's limits allow, sets its timer, and stores it.
    fn update(&mut self, id: u64, mut group: GroupRecord) -> StoreResult<()> {
        if let Some(retry) = group.blocked_retry
            && self.may_deliver(&group, true)
        {
            let ticket = self.read_ticket(Table::Waiting, &waiting_key(self.queue.id, id, &retry))?;
            group.blocked_retry = None;
            self.promote(&mut group, order(&retry).1, ticket);
        }
        if group.candidate.is_none() && group.waiting > 0 && self.may_deliver(&group, false) {
            let (position, ticket) = self.first_blocked(id, &group)?;
            group.waiting_from = Some(candidate(position, &ticket));
            let ticket = self.with_next_turn(position, ticket);
            group.candidate = Some(candidate(position, &ticket));
            self.promote(&mut group, position, ticket);
        }
        self.set_timer(id, &mut group)?;
        self.write(id, &group);
        Ok(())
    }

    /// Assigns a message to the next round if the queue uses round-robin delivery.
    fn with_next_turn(&self, position: Position, mut ticket: Ticket) -> Ticket {
        if self.queue.settings().round_robin {
            let turn_ms = self.clock.now_ms().max(self.queue.throttle.last_turn_ms).saturating_add(1);
            ticket.turn_offset_ms = turn_ms.saturating_sub(position.ready_at_ms);
        }
        ticket
    }

    /// Sets the timer for the next token if a message needs it, and otherwise for deleting the refilled bucket.
    fn set_timer(&mut self, id: u64, group: &mut GroupRecord) -> StoreResult<()> {
        let timer = Timer { at_ms: group.timer_ms, kind: TimerKind::Group, queue: self.queue.id, sequence: id };
        let limited = group.bucket.zip(self.queue.settings().group_rate_limit);
        let full_in_ms = limited.map_or(0, |(bucket, limit)| bucket.full_in_ms(limit, self.clock.elapsed_ms()));
        if full_in_ms == 0 {
            (group.bucket, group.timer_ms) = (None, 0);
            return Timers::cancel_window(self.store, timer);
        }
        let wait_ms = Some(self.token_wait_ms(group)).filter(|wait_ms| *wait_ms > 0 && group.waiting > 0);
        group.timer_ms = self.timers.wake_within(self.store, self.clock, timer, wait_ms.unwrap_or(full_in_ms))?;
        Ok(())
    }

    fn promote(&mut self, group: &mut GroupRecord, position: Position, ticket: Ticket) {
        self.unblock(group, position, &ticket);
        self.queue.ready.insert(self.store, position, ticket);
        self.unblocked.insert(self.queue.id);
    }

    fn remove_from_lane(&mut self, position: Position, ticket: &Ticket) {
        if ticket.alone {
            self.unblocked.insert(self.queue.id);
        }
        self.queue.ready.remove(self.store, position, ticket);
    }

    fn block(&mut self, group: &mut GroupRecord, position: Position, ticket: Ticket) {
        let new = candidate(position, &ticket);
        if group.waiting_from.map_or(group.waiting == 0, |from| order(&new) < order(&from)) {
            group.waiting_from = Some(new);
        }
        self.queue.ready.insert_blocked(self.store, ticket.group, position, ticket);
        group.waiting += 1;
    }

    fn unblock(&mut self, group: &mut GroupRecord, position: Position, ticket: &Ticket) {
        self.queue.ready.remove_blocked(self.store, ticket.group, position, ticket);
        group.waiting -= 1;
        group.waiting_from.take_if(|_| group.waiting == 0);
    }

    fn first_blocked(&self, id: u64, group: &GroupRecord) -> StoreResult<(Position, Ticket)> {
        let first = group.waiting_from.unwrap_or(CandidateRecord { priority: u32::MAX, ..CandidateRecord::default() });
        let last = CandidateRecord { ready_at_ms: u64::MAX, sequence: u64::MAX, ..CandidateRecord::default() };
        let [from, until] = [first, last].map(|bound| waiting_key(self.queue.id, id, &bound));
        let Some((row_key, value)) = self.store.scan(Table::Waiting, &from, &until, 1)?.pop() else {
            return Err(corrupt(Table::Waiting, format!("a blocked message of queue {} is missing", self.queue.id)));
        };
        let position = key::parse_waiting(&row_key).ok_or_else(|| malformed(Table::Waiting, &row_key))?;
        Ok((position, decode(Table::Waiting, value)?))
    }

    fn read_ticket(&self, table: Table, row_key: &[u8]) -> StoreResult<Ticket> {
        let missing = || corrupt(table, format!("the first message of a group in queue {} is missing", self.queue.id));
        self.store.get_record(table, row_key)?.ok_or_else(missing)
    }

    fn read(&self, id: u64) -> StoreResult<GroupRecord> {
        Ok(self.store.get_record(Table::Groups, &key::group(self.queue.id, id))?.unwrap_or_default())
    }

    fn write(&mut self, id: u64, row: &GroupRecord) {
        let row_key = key::group(self.queue.id, id);
        if *row == GroupRecord::default() {
            self.store.delete(Table::Groups, &row_key);
        } else {
            self.store.put_record(Table::Groups, &row_key, row);
        }
    }
}

/// Deletes a group of a deleted queue, together with its timer and its candidate's entry in the ready index.
pub fn delete(store: &mut impl Store, queue_id: u64, id: u64) -> StoreResult<()> {
    let row_key = key::group(queue_id, id);
    let Some(group) = store.get_record::<GroupRecord>(Table::Groups, &row_key)? else { return Ok(()) };
    store.delete(Table::Groups, &row_key);
    // An entry without an offset is deleted together with its message.
    if let Some(candidate) = group.candidate.filter(|it| it.turn_offset_ms != 0) {
        store.delete(Table::Ready, &candidate_key(queue_id, &candidate));
    }
    Timers::cancel_window(store, Timer { at_ms: group.timer_ms, kind: TimerKind::Group, queue: queue_id, sequence: id })
}

/// Returns a candidate's key in the ready index.
pub fn candidate_key(queue_id: u64, candidate: &CandidateRecord) -> [u8; 25] {
    key::ready(queue_id, key::priority(candidate.priority), order(candidate).1.with_offset(candidate.turn_offset_ms))
}

fn waiting_key(queue_id: u64, group: u64, message: &CandidateRecord) -> [u8; 33] {
    key::waiting(queue_id, group, key::priority(message.priority), order(message).1)
}

fn candidate(Position { ready_at_ms, sequence }: Position, ticket: &Ticket) -> CandidateRecord {
    CandidateRecord { priority: ticket.priority, ready_at_ms, sequence, turn_offset_ms: ticket.turn_offset_ms }
}

/// Returns a message's sort key within its group. The message with the smallest key is delivered first.
fn order(candidate: &CandidateRecord) -> (Reverse<u32>, Position) {
    (Reverse(candidate.priority), Position { ready_at_ms: candidate.ready_at_ms, sequence: candidate.sequence })
}
