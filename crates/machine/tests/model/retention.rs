//! The reference model's implementation of retained dead letters.

use dwell_machine::{Command, DeadLetterStrategy, Disposition, QueueSettings};

use crate::model::reference::{Dead, Message, Place, Reference};

/// The pause after a retry that routed nothing.
const PAUSE_MS: u64 = 100;

/// Returns whether a queue keeps its unroutable dead letters.
pub fn retains(settings: &QueueSettings) -> bool {
    settings.dead_letter_strategy() != DeadLetterStrategy::AtMostOnce
}

impl Reference {
    /// Returns whether a dead letter's own key may select `target`. Workloads grant either one queue or all queues.
    pub fn may_write(&self, dead: &Dead, target: u64) -> bool {
        let covers = |pattern: &String| pattern == ".*" || *pattern == self.queue(target).name;
        target == dead.message.queue || dead.owner.is_empty() || self.write_grants.get(&dead.owner).is_some_and(covers)
    }

    /// Keeps a dead letter in its source queue, unless that queue has been deleted.
    pub fn retain(&mut self, dead: &Dead) {
        if !self.queues.iter().any(|queue| queue.id == dead.message.queue) {
            self.has_letters_to_clean_up = true;
            return;
        }
        if !dead.was_retained {
            self.record_departure(dead, Disposition::Retained);
        }
        self.messages.insert(dead.sequence, dead.parked(Place::Retained(dead.reason)));
    }

    /// Schedules a retry of the retained dead letters if `command` can change their route.
    pub fn request_retry(&mut self, command: &Command) {
        self.is_retry_pending |= matches!(
            command,
            Command::DeclareQueue(_)
                | Command::UpdateQueue(_)
                | Command::DeleteQueue(_)
                | Command::DeclareExchange(_)
                | Command::DeleteExchange(_)
                | Command::Bind(_)
                | Command::Unbind(_)
                | Command::SetWriteGrants(_)
        ) && (self.has_letters_to_clean_up
            || self.messages.values().any(Message::is_retained));
    }

    pub fn retry_due_ms(&self) -> Option<u64> {
        self.is_retry_pending.then_some(self.retry_paused_until_ms.max(self.now_ms))
    }

    /// Routes the retained dead letters again, ordered by queue and sequence number, if a retry is due.
    pub fn retry_retained(&mut self) {
        if self.retry_due_ms() != Some(self.now_ms) {
            return;
        }
        let mut letters = Vec::new();
        for (&sequence, message) in &self.messages {
            if let Place::Retained(reason) = message.place {
                let dead = self.dead(sequence, message.clone(), reason);
                letters.push(Dead {
                    error: message.error.clone(),
                    at_ms: message.due_at_ms,
                    was_retained: true,
                    ..dead
                });
            }
        }
        letters.sort_by_key(|dead| dead.message.queue);
        self.is_retry_pending = false;
        self.retry_paused_until_ms = self.now_ms + PAUSE_MS;
        for dead in letters.iter().filter(|dead| dead.reason.is_none() || dead.settings.dead_letter.is_some()) {
            self.messages.remove(&dead.sequence);
            self.route_dead_letter(dead);
            if !self.messages.contains_key(&dead.sequence) {
                self.retry_paused_until_ms = self.now_ms;
            }
        }
    }
}
