//! How much a namespace holds: what its quotas are compared with.

use crate::machine::Machine;
use crate::record::Counts;

/// What the queues of a namespace hold together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// How many there are.
    pub queues: u64,
    /// Scheduled, ready and leased ones together.
    pub messages: u64,
    /// Of their bodies and headers. A message that is in several queues counts in each.
    pub bytes: u64,
}

impl Machine {
    /// Goes through all queues. One that was deleted counts no more, though its rows are still to be swept.
    pub fn usage(&self) -> Usage {
        self.queues.values().filter(|queue| !queue.deleted).fold(Usage::default(), |sum, queue| {
            let Counts { scheduled, ready, leased, bytes } = queue.counts;
            Usage {
                queues: sum.queues + 1,
                messages: [scheduled, ready, leased].into_iter().fold(sum.messages, u64::saturating_add),
                bytes: sum.bytes.saturating_add(bytes),
            }
        })
    }
}
