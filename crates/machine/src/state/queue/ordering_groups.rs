//! Ordering groups, which allow at most one message per group to be in flight.
//!
//! Only a group's first ready message, called its *candidate*, is in the ready index. The group's other messages wait
//! in [`Table::Waiting`], so that dispatch never has to skip them. When the candidate is delivered, it becomes the
//! group's *current* message. The group has no new candidate until the current message is removed.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::ready_index::ReadyIndex;
use crate::record::{CandidateRecord, GroupRecord, Ticket};
use crate::store::{Position, ReadExt, Store, StoreResult, Table, WriteExt, corrupt, decode, key, malformed};

/// Enforces message order within a queue's ordering groups by moving messages into and out of the ready index.
pub(crate) struct OrderingGroups<'a, S> {
    pub store: &'a mut S,
    pub ready: &'a mut ReadyIndex,
    /// Collects the IDs of queues in which a blocked message may have become deliverable.
    pub unblocked: &'a mut BTreeSet<u64>,
}

impl<S: Store> OrderingGroups<'_, S> {
    /// Adds a newly ready message to its ordering group. Returns `true` if the message can be delivered. Otherwise,
    /// stores it with the group's blocked messages and returns `false`.
    pub fn admit(&mut self, position: Position, ticket: &Ticket) -> StoreResult<bool> {
        let mut group = self.read(ticket)?;
        if group.current == position.sequence {
            return Ok(true);
        }
        let new = candidate(position, ticket);
        let is_first = group.current == 0 && group.candidate.is_none_or(|old| order(&new) < order(&old));
        if !is_first {
            self.block(&mut group, position, *ticket);
        } else if let Some(old) = group.candidate.replace(new) {
            let ((Reverse(priority), position), queue_id) = (order(&old), self.ready.queue_id);
            let ready_key = key::ready(queue_id, key::priority(priority), position);
            let Some(demoted) = self.store.get_record(Table::Ready, &ready_key)? else {
                return Err(corrupt(
                    Table::Ready,
                    format!("candidate {} of queue {queue_id} is missing", old.sequence),
                ));
            };
            self.remove_from_lane(position, &demoted);
            self.block(&mut group, position, demoted);
        }
        self.write(ticket, &group);
        Ok(is_first)
    }

    /// Removes a ready message, whether it is ungrouped, first in its ordering group, or blocked behind another
    /// message.
    pub fn remove_ready(&mut self, position: Position, ticket: &Ticket) -> StoreResult<()> {
        if ticket.group != 0 {
            let mut group = self.read(ticket)?;
            if !is_head(&group, position.sequence) {
                self.unblock(&mut group, position, ticket);
                self.write(ticket, &group);
                return Ok(());
            }
        }
        self.remove_from_lane(position, ticket);
        Ok(())
    }

    /// Marks a delivered message as in progress, which blocks the other messages in its ordering group.
    pub fn lock(&mut self, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
        let group = GroupRecord { current: sequence, candidate: None, ..self.read(ticket)? };
        self.write(ticket, &group);
        Ok(())
    }

    /// Unblocks the next message in an ordering group if the given message was first in that group. The given message
    /// must already have been removed from the ready index.
    pub fn advance(&mut self, sequence: u64, ticket: &Ticket) -> StoreResult<()> {
        let mut group = self.read(ticket)?;
        if !is_head(&group, sequence) {
            return Ok(());
        }
        (group.current, group.candidate) = (0, None);
        if group.waiting > 0 {
            let (position, next) = self.first_blocked(ticket.group)?;
            self.unblock(&mut group, position, &next);
            group.candidate = Some(candidate(position, &next));
            self.ready.insert(self.store, position, next);
            self.unblocked.insert(self.ready.queue_id);
        }
        self.write(ticket, &group);
        Ok(())
    }

    fn remove_from_lane(&mut self, position: Position, ticket: &Ticket) {
        if ticket.alone {
            self.unblocked.insert(self.ready.queue_id);
        }
        self.ready.remove(self.store, position, ticket);
    }

    fn block(&mut self, group: &mut GroupRecord, position: Position, ticket: Ticket) {
        let row_key = key::waiting(self.ready.queue_id, ticket.group, key::priority(ticket.priority), position);
        self.store.put(Table::Waiting, &row_key, ticket);
        self.ready.increment(&ticket);
        group.waiting += 1;
    }

    fn unblock(&mut self, group: &mut GroupRecord, position: Position, ticket: &Ticket) {
        let row_key = key::waiting(self.ready.queue_id, ticket.group, key::priority(ticket.priority), position);
        self.store.delete(Table::Waiting, &row_key);
        self.ready.decrement(ticket);
        group.waiting -= 1;
    }

    fn first_blocked(&self, group: u64) -> StoreResult<(Position, Ticket)> {
        let queue_id = self.ready.queue_id;
        let (from, until) = (key::group(queue_id, group), key::group(queue_id, group.saturating_add(1)));
        let Some((row_key, value)) = self.store.scan(Table::Waiting, &from, &until, 1)?.pop() else {
            return Err(corrupt(Table::Waiting, format!("a blocked message of queue {queue_id} is missing")));
        };
        let position = key::parse_waiting(&row_key).ok_or_else(|| malformed(Table::Waiting, &row_key))?;
        Ok((position, decode(Table::Waiting, value)?))
    }

    fn read(&self, ticket: &Ticket) -> StoreResult<GroupRecord> {
        Ok(self.store.get_record(Table::Groups, &key::group(self.ready.queue_id, ticket.group))?.unwrap_or_default())
    }

    fn write(&mut self, ticket: &Ticket, row: &GroupRecord) {
        let row_key = key::group(self.ready.queue_id, ticket.group);
        if *row == GroupRecord::default() {
            self.store.delete(Table::Groups, &row_key);
        } else {
            self.store.put_record(Table::Groups, &row_key, row);
        }
    }
}

fn candidate(position: Position, ticket: &Ticket) -> CandidateRecord {
    CandidateRecord { priority: ticket.priority, ready_at_ms: position.ready_at_ms, sequence: position.sequence }
}

/// Returns a message's sort key within its ordering group. The message with the smallest key is delivered first.
fn order(candidate: &CandidateRecord) -> (Reverse<u32>, Position) {
    (Reverse(candidate.priority), Position { ready_at_ms: candidate.ready_at_ms, sequence: candidate.sequence })
}

/// Returns whether a message is first in its ordering group. The first message is either in progress or the next to be
/// delivered.
fn is_head(group: &GroupRecord, sequence: u64) -> bool {
    group.current == sequence || group.candidate.is_some_and(|candidate| candidate.sequence == sequence)
}
