//! Messages that go on from one queue to others by themselves: dead letters, and what an exchange routes when it is due.
//!
//! Nobody waits for an answer, so that nothing can be refused: they stand above the limit of a queue that rejects, and reach many queues
//! in parts.

use std::collections::BTreeSet;

use crate::capacity::Load;
use crate::limits::{LETTER_PART_BYTES_MAX, TARGETS_MAX};
use crate::machine::{Machine, Step};
use crate::publish::{Draft, keys_bytes};
use crate::record::{self, MessageRecord, Ticket};
use crate::store::{Store, StoreError};

impl Draft {
    /// The same message for another queue. Its times are over, and it is no copy of what somebody publishes again.
    pub fn going_on(message: MessageRecord, ticket: &Ticket) -> Draft {
        Draft {
            content: message.content,
            body_bytes: ticket.bytes,
            shared_body: message.shared_body,
            priority: message.priority,
            exchange: message.exchange,
            routing_key: message.routing_key,
            further_keys: message.further_keys,
            group: message.group,
            deaths: message.deaths,
            ..Draft::default()
        }
    }
}

impl Machine {
    /// The queues that a stored message reaches from an exchange, by this key and its further ones; and what it cost to find them, in looks.
    pub(crate) fn targets_of(
        &self,
        exchange: &str,
        routing_key: &str,
        message: &MessageRecord,
    ) -> (BTreeSet<u64>, usize) {
        if exchange.is_empty() {
            return (self.queue_names.get(routing_key).copied().into_iter().collect(), 0);
        }
        let keys: Vec<&str> =
            std::iter::once(routing_key).chain(message.further_keys.iter().map(String::as_str)).collect();
        let mut looks = self.looks_max();
        // Without the exchange it has nowhere to go; nor with too many queues to go to, or to look for.
        let found = self.topology.route(exchange, &keys, (&message.content).into(), &mut looks).unwrap_or_default();
        (found.into_iter().take(TARGETS_MAX).collect(), self.looks_max() - looks)
    }
}

impl<S: Store> Step<'_, S> {
    /// Leaves the queues that get the message now, which has been to those up to the id `reached`, and spends what that costs. If there
    /// were more: the id of the last of them.
    pub fn next_part(
        &mut self,
        targets: &mut BTreeSet<u64>,
        message: &MessageRecord,
        reached: u64,
        looks: usize,
    ) -> Option<u64> {
        targets.retain(|target| *target > reached);
        let copy_bytes = message.content.copy_bytes() + keys_bytes(&message.further_keys);
        let reached = self.cut_to_part(targets, message, copy_bytes);
        self.spend(looks, targets.len());
        self.spend_bytes(message.content.body.len() + copy_bytes * targets.len().max(1));
        reached
    }

    fn cut_to_part(&self, targets: &mut BTreeSet<u64>, message: &MessageRecord, copy_bytes: usize) -> Option<u64> {
        if targets.len() < 2 || !self.machine.stores_letters_in_parts() {
            return None;
        }
        let copy_bytes = copy_bytes + message.deaths.iter().map(record::encoded_len).sum::<usize>();
        // Each part reads the body, and stores it: that is not to be the most of the work.
        let part_bytes = LETTER_PART_BYTES_MAX.max(message.content.body.len());
        let first_left = *targets.iter().nth((part_bytes / copy_bytes.max(1)).max(1))?;
        targets.retain(|target| *target < first_left);
        targets.last().copied()
    }

    /// Stores a copy in each queue, and the body once.
    pub fn store_copies(&mut self, mut draft: Draft, targets: &BTreeSet<u64>) -> Result<(), StoreError> {
        if draft.shared_body != 0 {
            self.add_shares(draft.shared_body, targets.len())?;
        } else if targets.len() > 1 {
            draft.shared_body = self.share_body(std::mem::take(&mut draft.content.body), targets.len());
        }
        let load = Load::of_one(draft.body_bytes, self.machine.headers_bytes(&draft.content));
        for target in targets {
            self.make_room_for_letter(*target, load, draft.priority)?;
            self.store_draft(*target, draft.clone())?;
        }
        Ok(())
    }
}
