//! The reference model's message history, which is never trimmed.

use dwell_machine::{HistoryEvent, HistoryEventKind};

use crate::model::reference::Reference;

impl Reference {
    /// Records an event of a stored message, if the message has an ID.
    pub fn record_event(&mut self, sequence: u64, event: HistoryEvent) {
        let message = &self.messages[&sequence];
        let (queue, message_id) = (message.queue, message.record.content.message_id.clone());
        if !message_id.is_empty() {
            let event = HistoryEvent { sequence, at_ms: self.now_ms, ..event };
            self.queue_mut(queue).history.entry(message_id).or_default().push(event);
        }
    }

    /// Builds an event about a message's current delivery attempt.
    pub fn attempt_event(&self, sequence: u64, kind: HistoryEventKind, reason: &str) -> HistoryEvent {
        HistoryEvent { attempt: self.messages[&sequence].delivery_count + 1, reason: reason.into(), ..kind.into() }
    }
}
