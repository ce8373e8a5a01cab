//! Attributes history events to the user who caused them.

use std::collections::BTreeSet;

use crate::record::{HistoryEvent, Ticket};
use crate::state::Queue;

/// The user who sent the current command, and the messages that the command has selected.
///
/// Other messages can expire or be evicted while the command runs. Their events name nobody.
#[derive(Default)]
pub(crate) struct Actor {
    user: String,
    selected: BTreeSet<u64>,
}

impl Actor {
    pub fn new(user: String) -> Actor {
        Actor { user, selected: BTreeSet::new() }
    }

    /// Notes that the command acts on the message with this sequence number.
    pub fn select(&mut self, sequence: u64) {
        if !self.user.is_empty() {
            self.selected.insert(sequence);
        }
    }

    /// Adds an event to a message's history. If the command selected the message, the event names the user, and is
    /// recorded even if the message has no ID.
    #[inline]
    pub fn record(&self, queue: &mut Queue, sequence: u64, ticket: &Ticket, event: impl FnOnce() -> HistoryEvent) {
        if self.selected.contains(&sequence) {
            queue.push_event(sequence, ticket, HistoryEvent { user: self.user.clone(), ..event() });
        } else {
            queue.record_event(sequence, ticket, event);
        }
    }
}
