//! The reference model's message history, which is never trimmed.

use dwell_machine::{HistoryEvent, HistoryEventKind};

use crate::model::reference::Reference;

impl Reference {
    /// Records an event of a stored message, if the message has an ID.
    pub fn record_event(&mut self, sequence: u64, event: HistoryEvent) {
        let message = &self.messages[&sequence];
        let queue = message.queue;
        let message_id = message.record.content.message_id.clone();
        self.record_in(queue, sequence, &message_id, event);
    }

    pub fn record_in(&mut self, queue: u64, sequence: u64, id: &str, event: HistoryEvent) {
        if let Some(queue) = self.queues.iter_mut().find(|it| it.id == queue && !id.is_empty()) {
            queue.history.entry(id.into()).or_default().push(HistoryEvent { sequence, at_ms: self.now_ms, ..event });
        }
    }

    /// Builds an event about a message's current delivery attempt.
    pub fn attempt_event(&self, sequence: u64, kind: HistoryEventKind, error: &str) -> HistoryEvent {
        HistoryEvent { attempt: self.messages[&sequence].delivery_count + 1, error: error.into(), ..kind.into() }
    }
}
