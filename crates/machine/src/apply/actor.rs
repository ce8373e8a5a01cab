//! Attributes history events to the user who caused them.

use std::collections::BTreeSet;

use crate::record::{HistoryEvent, HistoryEventKind};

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

    /// Returns an event for a message, which names the user if the command selected that message.
    pub fn event(&self, sequence: u64, kind: HistoryEventKind) -> HistoryEvent {
        let user = if self.selected.contains(&sequence) { self.user.clone() } else { String::new() };
        HistoryEvent { user, ..kind.into() }
    }
}
