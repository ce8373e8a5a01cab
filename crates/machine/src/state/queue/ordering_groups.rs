//! Groups, and their order, rate limit and concurrency limit.
//!
//! Every change to a group ends in [`OrderingGroups::update`], which alone decides whether the group may run and which
//! message is next. It publishes the answer as the group's turn in the [ready index](super::ready_index).
//!
//! With the default concurrency of 1, a delivered message becomes the group's *current* message. It occupies the group
//! until it is removed, so that retries keep the order. With a higher concurrency, a message occupies a slot only while
//! it is leased. Group 0 holds the suspects that have no group, and has no limits.

use std::collections::BTreeSet;

use super::Queue;
use super::ready_index::{delivery_order, member, member_position};
use crate::record::{GroupLaneRecord, GroupRecord, MemberRecord, Ticket, TurnRecord};
use crate::state::clock::Clock;
use crate::state::timers::Timers;
use crate::store::{
    Position, ReadExt, Store, StoreRead, StoreResult, Table, Timer, TimerKind, corrupt, decode, key, malformed,
};

/// Maintains the groups of one queue.
pub(crate) struct OrderingGroups<'a, S> {
    pub store: &'a mut S,
    pub clock: &'a Clock,
    pub timers: &'a mut Timers,
    pub queue: &'a mut Queue,
    /// Collects the IDs of queues whose turns have changed.
    pub unblocked: &'a mut BTreeSet<u64>,
}

impl<S: Store> OrderingGroups<'_, S> {
    /// Returns whether a new message could be delivered without waiting for its group.
    pub fn is_free(&self, id: u64) -> StoreResult<bool> {
        let group = self.read(id)?;
        Ok(group.lanes.is_empty() && self.free_slots(id, &group) > 0 && self.tokens(id, &group) > 0)
    }

    /// Adds a ready message.
    pub fn insert(&mut self, position: Position, ticket: Ticket) -> StoreResult<()> {
        let mut group = self.read(ticket.group)?;
        let new = member(position, &ticket);
        self.queue.ready.insert_waiting(self.store, position, ticket);
        self.store.put(Table::GroupMembers, &self.member_key(ticket.group, &new), new);
        if ticket.resumes_group && !ticket.was_delivered() && self.is_vacant(ticket.group, &group) {
            group.current = position.sequence;
        }
        let number = std::mem::take(&mut self.queue.ready.inherited_number);
        match lane_of(&mut group, new.priority) {
            Some(lane) => {
                lane.first = std::cmp::min_by_key(lane.first, new, member_position);
                lane.count += 1;
            }
            None => group.lanes.push(GroupLaneRecord { first: new, count: 1, number }),
        }
        if group.current == position.sequence {
            group.retry = Some(new);
        }
        self.update(ticket.group, group)
    }

    /// Removes a ready message. If it is the current message, it occupies the group until [`Self::advance`].
    pub fn remove(&mut self, position: Position, ticket: &Ticket) -> StoreResult<()> {
        let group = self.without(position, ticket)?;
        self.update(ticket.group, group)
    }

    /// Returns the message that a turn names. If changed settings have made the turn obsolete, updates the group and
    /// returns `None`.
    pub fn peek(&mut self, turn: &TurnRecord) -> StoreResult<Option<(Position, Ticket)>> {
        if self.queue.throttle.rescan_from.is_some() {
            self.update(turn.group, self.read(turn.group)?)?;
            if self.read(turn.group)?.turn != Some(*turn) {
                return Ok(None);
            }
        }
        let position = member_position(&turn.next);
        let row_key = key::ready(self.queue.id, key::priority(turn.next.priority), position);
        let missing =
            || corrupt(Table::Waiting, format!("a group's next message in queue {} is missing", self.queue.id));
        let ticket: Ticket = self.store.get_record(Table::Waiting, &row_key)?.ok_or_else(missing)?;
        Ok(Some((position.unranked(ticket.rank_offset), ticket)))
    }

    /// Removes the message that [`Self::peek`] returned, and charges its delivery to the group.
    pub fn take(&mut self, position: Position, ticket: &Ticket) -> StoreResult<()> {
        let mut group = self.without(position, ticket)?;
        if let Some(lane) = lane_of(&mut group, ticket.priority) {
            lane.number = 0;
        }
        self.charge(ticket.group, group, position.sequence)
    }

    /// Charges the delivery of a new message to a group that [is free](Self::is_free).
    pub fn acquire(&mut self, id: u64, sequence: u64) -> StoreResult<()> {
        self.charge(id, self.read(id)?, sequence)
    }

    /// Frees the slot of a message whose lease has ended, unless it is the group's current message.
    pub fn release(&mut self, id: u64, sequence: u64) -> StoreResult<()> {
        let group = self.read(id)?;
        if group.current == sequence {
            return Ok(());
        }
        debug_assert!(group.leased > 0, "a lease of group {id} must occupy a slot");
        self.update(id, GroupRecord { leased: group.leased - 1, ..group })
    }

    /// Frees a group if the given message, which must not be ready or leased, is its current message.
    pub fn advance(&mut self, id: u64, sequence: u64) -> StoreResult<()> {
        self.hand_over(id, sequence, 0)
    }

    /// Makes the message `to`, which must not be ready yet, the group's current message if `from` is.
    pub fn hand_over(&mut self, id: u64, from: u64, to: u64) -> StoreResult<()> {
        let group = self.read(id)?;
        if group.current != from {
            return Ok(());
        }
        self.update(id, GroupRecord { current: to, retry: None, ..group })
    }

    /// Returns whether a group waits for the given message.
    pub fn is_current(&self, id: u64, sequence: u64) -> StoreResult<bool> {
        Ok(self.read(id)?.current == sequence)
    }

    /// Returns the round-robin number of a message's group and priority, or 0 if they have none.
    pub fn number(&self, ticket: &Ticket) -> StoreResult<u64> {
        Ok(lane_of(&mut self.read(ticket.group)?, ticket.priority).map_or(0, |lane| lane.number))
    }

    /// Resumes a rate-limited group whose timer has fired.
    pub fn on_timer(&mut self, id: u64) -> StoreResult<()> {
        self.update(id, GroupRecord { timer_ms: 0, ..self.read(id)? })
    }

    /// Applies changed settings to the next `limit` groups. Returns the number of groups examined.
    pub fn rescan(&mut self, limit: usize) -> StoreResult<usize> {
        let Some(from) = self.queue.throttle.rescan_from.take() else { return Ok(0) };
        let rows =
            self.store.scan(Table::Groups, &key::group(self.queue.id, from), &key::id(self.queue.id + 1), limit + 1)?;
        let examined = rows.len();
        for (index, (row_key, value)) in rows.into_iter().enumerate() {
            let (_, id) = key::parse_message(&row_key).ok_or_else(|| malformed(Table::Groups, &row_key))?;
            if index == limit {
                self.queue.throttle.rescan_from = Some(id);
            } else {
                self.update(id, decode(Table::Groups, value)?)?;
            }
        }
        Ok(examined)
    }

    /// Deletes a group of a deleted queue, with its timer and its turn.
    pub fn delete(&mut self, id: u64) -> StoreResult<()> {
        let GroupRecord { timer_ms, turn, .. } = self.read(id)?;
        self.update(id, GroupRecord { timer_ms, turn, ..GroupRecord::default() })
    }

    /// Deletes the rows of a ready message, and returns its group for the caller to update.
    fn without(&mut self, position: Position, ticket: &Ticket) -> StoreResult<GroupRecord> {
        let mut group = self.read(ticket.group)?;
        let old = member(position, ticket);
        let old_key = self.member_key(ticket.group, &old);
        self.queue.ready.remove_waiting(self.store, position, ticket);
        self.store.delete(Table::GroupMembers, &old_key);
        let missing = || corrupt(Table::GroupMembers, format!("a group of queue {} lacks a message", self.queue.id));
        let lane = lane_of(&mut group, old.priority).ok_or_else(missing)?;
        lane.count -= 1;
        if lane.count > 0 && lane.first.rank == old.rank {
            let end = self.member_key(ticket.group, &MemberRecord { due_at_ms: u64::MAX, rank: u64::MAX, ..old });
            let (_, next) = self.store.scan(Table::GroupMembers, &old_key, &end, 1)?.pop().ok_or_else(missing)?;
            lane.first = decode(Table::GroupMembers, next)?;
        }
        group.lanes.retain(|lane| lane.count > 0);
        group.retry.take_if(|retry| retry.rank == old.rank);
        Ok(group)
    }

    fn charge(&mut self, id: u64, mut group: GroupRecord, sequence: u64) -> StoreResult<()> {
        let settings = self.queue.settings();
        debug_assert!(group.current == sequence || self.free_slots(id, &group) > 0, "group {id} has no free slot");
        if let Some(limit) = settings.group_rate_limit.filter(|_| id != 0) {
            group.bucket.get_or_insert_default().take(limit, self.clock.elapsed_ms());
        }
        if id != 0 && group.current != sequence {
            if settings.group_concurrency_max > 1 { group.leased += 1 } else { group.current = sequence }
        }
        self.update(id, group)
    }

    /// Returns whether a group runs one message at a time, and has none that is ready or in progress.
    fn is_vacant(&self, id: u64, group: &GroupRecord) -> bool {
        let is_serial = id != 0 && self.queue.settings().group_concurrency_max <= 1;
        is_serial && group.lanes.is_empty() && group.current == 0 && group.leased == 0
    }

    /// Returns the number of slots for the group's ready messages. A ready retry can use the slot that it occupies.
    fn free_slots(&self, id: u64, group: &GroupRecord) -> u64 {
        let slots = if id == 0 { u32::MAX } else { self.queue.settings().group_concurrency_max.max(1) };
        slots.saturating_sub(group.leased).saturating_sub((group.current != 0 && group.retry.is_none()).into()).into()
    }

    fn tokens(&self, id: u64, group: &GroupRecord) -> u64 {
        let limit = self.queue.settings().group_rate_limit.filter(|_| id != 0);
        limit.map_or(u64::MAX, |limit| group.bucket.unwrap_or_default().available(limit, self.clock.elapsed_ms()))
    }

    /// Recomputes a group's turn, deliverable messages and timer, and stores the group.
    fn update(&mut self, id: u64, mut group: GroupRecord) -> StoreResult<()> {
        let ready = group.lanes.iter().map(|lane| lane.count).fold(0, u64::saturating_add);
        let wanted = ready.min(self.free_slots(id, &group));
        let tokens = self.tokens(id, &group);
        let deliverable = wanted.min(tokens);
        self.queue.ready.replace_deliverable(std::mem::replace(&mut group.deliverable, deliverable), deliverable);
        let turn = if deliverable > 0 { self.next_turn(id, &mut group) } else { None };
        if turn != group.turn {
            if turn.is_some() || self.queue.throttle.drain.is_some() {
                self.unblocked.insert(self.queue.id);
            }
            self.queue.ready.replace_turn(self.store, std::mem::replace(&mut group.turn, turn), turn);
        }
        self.set_timer(id, &mut group, if tokens < wanted { tokens + 1 } else { u64::MAX })?;
        let row_key = key::group(self.queue.id, id);
        if group == GroupRecord::default() {
            self.store.delete(Table::Groups, &row_key);
        } else {
            self.store.put(Table::Groups, &row_key, group);
        }
        Ok(())
    }

    fn next_turn(&mut self, id: u64, group: &mut GroupRecord) -> Option<TurnRecord> {
        let settings = self.queue.settings();
        let firsts = group.lanes.iter().map(|lane| lane.first);
        let next = group.retry.or_else(|| firsts.min_by_key(|first| delivery_order(settings, first)))?;
        let lane = lane_of(group, next.priority)?;
        if !settings.round_robin {
            lane.number = 0;
        } else if lane.number == 0 {
            lane.number = self.queue.ready.draw_number();
        }
        Some(TurnRecord { group: id, next, number: lane.number })
    }

    /// Sets the group's timer for when it has `tokens`, or its bucket is full and can be deleted.
    fn set_timer(&mut self, id: u64, group: &mut GroupRecord, tokens: u64) -> StoreResult<()> {
        let timer = Timer { at_ms: group.timer_ms, kind: TimerKind::Group, queue: self.queue.id, sequence: id };
        let limited = group.bucket.zip(self.queue.settings().group_rate_limit);
        let wait_ms = limited.map_or(0, |(bucket, limit)| bucket.wait_for_ms(tokens, limit, self.clock.elapsed_ms()));
        if wait_ms == 0 {
            group.bucket = None;
            group.timer_ms = 0;
            return Timers::cancel_window(self.store, timer);
        }
        group.timer_ms = self.timers.wake_within(self.store, self.clock, timer, wait_ms)?;
        Ok(())
    }

    fn member_key(&self, id: u64, member: &MemberRecord) -> [u8; 33] {
        key::member(self.queue.id, id, key::priority(member.priority), member_position(member))
    }

    fn read(&self, id: u64) -> StoreResult<GroupRecord> {
        Ok(self.store.get_record(Table::Groups, &key::group(self.queue.id, id))?.unwrap_or_default())
    }
}

/// Returns the ranks of the ready messages that a group could start now. Reads about `limit` rows at most.
pub fn deliverable_ranks(store: &impl StoreRead, queue: &Queue, id: u64, limit: usize) -> StoreResult<Vec<u64>> {
    let group: GroupRecord = store.get_record(Table::Groups, &key::group(queue.id, id))?.unwrap_or_default();
    let deliverable = group.deliverable as usize;
    let mut members = Vec::<MemberRecord>::new();
    for GroupLaneRecord { first, .. } in &group.lanes {
        let [from, to] = [member_position(first), Position::MAX]
            .map(|at| key::member(queue.id, id, key::priority(first.priority), at));
        for (_, value) in
            store.scan(Table::GroupMembers, &from, &to, deliverable.min(limit.div_ceil(group.lanes.len())))?
        {
            members.push(decode(Table::GroupMembers, value)?);
        }
    }
    members.retain(|member| Some(*member) != group.retry);
    members.sort_by_key(|member| delivery_order(queue.settings(), member));
    Ok(group.retry.into_iter().chain(members).take(deliverable).map(|member| member.rank).collect())
}

fn lane_of(group: &mut GroupRecord, priority: u32) -> Option<&mut GroupLaneRecord> {
    group.lanes.iter_mut().find(|lane| lane.first.priority == priority)
}
