//! Finds what fills a queue.

use super::machine::Machine;
use crate::limits::DEDUPE_ENTRIES_MAX;
use crate::record::Counts;
use crate::state::Load;

/// The messages in a queue, and how much of each limit they use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fullness {
    /// The current message counts.
    pub counts: Counts,
    /// The queue's limits. [`QueueLimit::DedupeIds`] is included only once it is reached.
    pub limits: Vec<LimitUse>,
}

/// The use of one limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitUse {
    /// The kind of limit.
    pub limit: QueueLimit,
    /// The amount that counts toward it.
    pub used: u64,
    /// Its value.
    pub max: u64,
}

/// A limit at which a queue rejects messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueLimit {
    /// The setting `messages_max`.
    Messages,
    /// The setting `messages_max`, in a queue with `limits_ready`.
    ReadyMessages,
    /// The setting `bytes_max`.
    Bytes,
    /// The setting `ready_bytes_max`.
    ReadyBytes,
    /// The number of deduplication IDs that a queue remembers.
    DedupeIds,
}

impl Machine {
    /// Returns what fills a queue, or `None` if it does not exist.
    pub fn fullness(&self, queue: &str) -> Option<Fullness> {
        let queue = self.state.queues.find(queue)?;
        let settings = queue.settings();
        let used = queue.used(Load::default());
        let messages = if settings.limits_ready { QueueLimit::ReadyMessages } else { QueueLimit::Messages };
        let mut limits = vec![
            LimitUse { limit: messages, used: used.messages, max: settings.messages_max },
            LimitUse { limit: QueueLimit::Bytes, used: used.bytes, max: settings.bytes_max },
            LimitUse { limit: QueueLimit::ReadyBytes, used: used.body_bytes, max: settings.ready_bytes_max },
        ];
        limits.retain(|it| it.max > 0);
        if settings.amqp.is_some_and(|amqp| amqp.zero_length) {
            limits = vec![LimitUse { limit: QueueLimit::ReadyMessages, used: used.messages, max: 0 }];
        }
        if queue.dedupe.count() >= DEDUPE_ENTRIES_MAX {
            limits.push(LimitUse { limit: QueueLimit::DedupeIds, used: queue.dedupe.count(), max: DEDUPE_ENTRIES_MAX });
        }
        Some(Fullness { counts: queue.counts(), limits })
    }
}
