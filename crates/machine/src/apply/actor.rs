//! Attributes history events to the user who caused them.

use std::collections::{BTreeMap, BTreeSet};

use crate::record::{HistoryEvent, HistoryEventKind, Ticket};
use crate::state::Queue;

/// The user who sent the current command, and the messages that the command has selected.
///
/// Other messages can expire or be evicted while the command runs. Their events name nobody.
#[derive(Default)]
pub(crate) struct Actor {
    user: String,
    selected: BTreeSet<u64>,
    /// For each message that is in conflict with another one, the publisher of that other message.
    rivals: BTreeMap<u64, String>,
}

impl Actor {
    pub fn new(user: String) -> Actor {
        Actor { user, ..Actor::default() }
    }

    /// Returns the user who sent the command, or an empty string.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Names `publisher` as the cause if this command replaces or reschedules a message that it has not selected. The
    /// publish may have been an earlier command.
    pub fn attribute_conflict(&mut self, sequence: u64, publisher: &str) {
        if publisher.is_empty() {
            self.rivals.remove(&sequence);
        } else {
            self.rivals.insert(sequence, publisher.to_owned());
        }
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
        } else if let Some(publisher) = self.rivals.get(&sequence) {
            let mut event = event();
            if matches!(event.kind(), HistoryEventKind::Replaced | HistoryEventKind::Rescheduled) {
                event.user.clone_from(publisher);
            }
            queue.push_event(sequence, ticket, event);
        } else {
            queue.record_event(sequence, ticket, event);
        }
    }
}
