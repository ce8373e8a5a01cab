//! The reference model's implementation of failed messages. Workloads set no limit above its default.

use dwell_machine::{DeathReason, Disposition, HistoryEventKind, QueueSettings, limits::FAILED_OVERHEAD_BYTES};

use crate::model::reference::{Dead, Message, Place, Reference};

/// The number of old failures that a new one may drop. The queue's timer drops the rest.
const DROPPED_PER_FAILURE: usize = 2;

/// Returns whether a queue keeps a message that ends for `reason` as failed.
pub fn keeps_failed(settings: &QueueSettings, reason: DeathReason) -> bool {
    matches!(reason, DeathReason::Rejected | DeathReason::Exhausted)
        && settings.dead_letter.is_none()
        && !settings.failed.unwrap_or_default().discard
}

impl Reference {
    /// Keeps a message as failed, unless its queue has been deleted.
    pub fn fail(&mut self, dead: &Dead, reason: DeathReason) {
        let queue = dead.message.queue;
        if !self.queues.iter().any(|it| it.id == queue) {
            return;
        }
        self.record_departure(dead, Disposition::Failed);
        let message = dead.parked(Place::Failed { reason, at_ms: self.now_ms });
        let is_oversized = failed_bytes(&message) > dead.settings.failed.unwrap_or_default().effective_bytes_max();
        self.messages.insert(dead.sequence, message);
        if is_oversized {
            self.drop_failed(dead.sequence);
        } else {
            self.trim_failed(queue, DROPPED_PER_FAILURE);
        }
    }

    /// Returns the time at which a queue must drop its oldest failed message, and that message.
    pub fn next_drop(&self, queue: u64) -> Option<(u64, u64)> {
        let limits = self.queue(queue).settings.failed.unwrap_or_default();
        let failed = self.messages.iter().filter_map(|(sequence, message)| match message.place {
            Place::Failed { at_ms, .. } if message.queue == queue => Some((at_ms, *sequence, failed_bytes(message))),
            _ => None,
        });
        let (failed_at_ms, oldest, _) = failed.clone().min()?;
        let is_too_large = failed.map(|(.., bytes)| bytes).sum::<u64>() > limits.effective_bytes_max();
        Some((if is_too_large { self.now_ms } else { failed_at_ms + limits.effective_retention_ms() }, oldest))
    }

    /// Drops up to `limit` failed messages that exceed their queue's limits.
    pub fn trim_failed(&mut self, queue: u64, limit: usize) {
        for _ in 0..limit {
            let Some((_, oldest)) = self.next_drop(queue).filter(|(at_ms, _)| *at_ms <= self.now_ms) else { return };
            self.drop_failed(oldest);
        }
    }

    fn drop_failed(&mut self, sequence: u64) {
        self.record_event(sequence, HistoryEventKind::Dropped.into());
        self.totals(self.messages[&sequence].queue).failed_dropped += 1;
        self.messages.remove(&sequence);
    }
}

fn failed_bytes(message: &Message) -> u64 {
    message.stored_bytes() + FAILED_OVERHEAD_BYTES
}
