//! What gives way when a queue is full.

use std::cmp::Reverse;

use crate::command::{Content, Overflow};
use crate::ending::Ending;
use crate::limits::{LETTERS_DISPLACED_MAX, OVERFLOW_STEP_MAX};
use crate::machine::{Machine, Step};
use crate::record::{Counts, DeathReason};
use crate::state::Queue;
use crate::store::{Store, StoreError};

/// So many messages, with so many bytes of bodies and headers together.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Load {
    pub messages: u64,
    pub bytes: u64,
    /// Of these, those of the bodies.
    pub body_bytes: u64,
}

impl Load {
    pub fn of_one(body_bytes: u64, headers_bytes: u64) -> Load {
        Load { messages: 1, bytes: body_bytes.saturating_add(headers_bytes), body_bytes }
    }

    pub fn add(&mut self, other: Load) {
        self.messages += other.messages;
        self.bytes += other.bytes;
        self.body_bytes += other.body_bytes;
    }
}

impl Queue {
    fn has_no_limit(&self) -> bool {
        !self.settings.has_limit()
    }

    /// True if a message fits in once everything else is out.
    fn can_ever_fit(&self, message: Load) -> bool {
        is_within(message.bytes, self.settings.bytes_max)
            && is_within(message.body_bytes, self.settings.ready_bytes_max)
    }

    /// True if the load fits in when the other one has left.
    pub fn fits(&self, coming: Load, leaving: Load) -> bool {
        let Counts { scheduled, ready, leased, bytes } = self.counts;
        let messages = match self.settings.limits_ready {
            // Those that leave are leased.
            true => ready,
            false => scheduled + ready + leased - leaving.messages,
        };
        is_within(messages + coming.messages, self.settings.messages_max)
            && is_within((bytes - leaving.bytes).saturating_add(coming.bytes), self.settings.bytes_max)
            && is_within(self.ready_bytes.saturating_add(coming.body_bytes), self.settings.ready_bytes_max)
    }
}

/// A limit of 0 is none.
fn is_within(count: u64, limit: u64) -> bool {
    limit == 0 || count <= limit
}

impl Machine {
    /// What a message counts in a queue's size: its body, and its headers since [`crate::FORMAT_OF_BUDGETS`].
    pub(crate) fn size_of(&self, content: &Content) -> Load {
        Load::of_one(content.body.len() as u64, self.headers_bytes(content))
    }

    pub(crate) fn headers_bytes(&self, content: &Content) -> u64 {
        if self.has_budgets() { content.headers_bytes() as u64 } else { 0 }
    }
}

impl<S: Store> Step<'_, S> {
    /// Makes room for one published message, as the queue's policy says. False: there is none, and it is not to be stored.
    pub fn make_room(&mut self, queue_id: u64, size: Load, priority: u32) -> Result<bool, StoreError> {
        // A transaction has been promised that its messages are stored.
        if self.find_room(queue_id, size, priority)? || self.in_transaction {
            return Ok(true);
        }
        self.queue(queue_id).totals.refused += 1;
        Ok(false)
    }

    /// The same for a message that stays where it is if there is no room.
    pub fn find_room(&mut self, queue_id: u64, size: Load, priority: u32) -> Result<bool, StoreError> {
        // Looked at first without noting a change: most queues have no limit.
        if self.machine.queues.get(&queue_id).is_some_and(Queue::has_no_limit) {
            return Ok(true);
        }
        Ok(self.queue(queue_id).can_ever_fit(size) && self.push_out_for(queue_id, size, priority)?)
    }

    /// Lets go for a dead letter what the queue's policy lets go. The letter is stored in any case: it has nowhere else to be.
    pub fn make_room_for_letter(&mut self, queue_id: u64, size: Load, priority: u32) -> Result<(), StoreError> {
        if !self.machine.has_letter_rules()
            || self.machine.queues.get(&queue_id).is_some_and(Queue::has_no_limit)
            || self.letters_displaced >= LETTERS_DISPLACED_MAX
            // What it pushed out would be left to a later entry, and go around there, perhaps for ever.
            || self.has_spent_all()
        {
            return Ok(());
        }
        let deaths = self.deaths.len();
        self.push_out_for(queue_id, size, priority)?;
        // Those go on as dead letters, to queues that may be full as well.
        self.letters_displaced += self.deaths.len() - deaths;
        Ok(())
    }

    /// Pushes out messages that are not above the newcomer, until it fits. False: it does not.
    fn push_out_for(&mut self, queue_id: u64, size: Load, priority: u32) -> Result<bool, StoreError> {
        let nothing = Load::default();
        for _ in 0..OVERFLOW_STEP_MAX {
            let queue = self.queue(queue_id);
            if queue.fits(size, nothing) {
                return Ok(true);
            }
            let overflow = queue.settings.overflow();
            let newcomer = Reverse(queue.clamped(priority));
            // Lanes are ordered from the highest priority to the lowest.
            let has_victim = queue.lowest_lane().is_some_and(|lowest| lowest >= newcomer);
            if overflow == Overflow::Reject || !has_victim {
                return Ok(false);
            }
            self.push_out(queue_id, overflow)?;
        }
        Ok(self.queue(queue_id).fits(size, nothing))
    }

    /// Ends the first ready message of the lowest priority.
    fn push_out(&mut self, queue_id: u64, overflow: Overflow) -> Result<(), StoreError> {
        let Some(queue) = self.machine.queues.get_mut(&queue_id) else { return Ok(()) };
        let Some((position, ticket)) = queue.take_lowest(self.store)? else { return Ok(()) };
        queue.totals.overflowed += 1;
        self.let_through(queue_id, &ticket);
        let ending = match overflow {
            Overflow::DeadLetterHead => Ending::Died(DeathReason::Overflow),
            Overflow::Reject | Overflow::DropHead => Ending::PushedOut,
        };
        self.end(queue_id, position.sequence, &ticket, ending)
    }
}
