//! Lists the queues that the leader must push.

use super::core::Machine;
use crate::command::{PushSecret, PushSettings};

/// A queue with push settings. No other view contains secrets, and this one must never reach a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushQueue {
    /// The queue's ID.
    pub id: u64,
    /// The queue's name.
    pub name: String,
    /// The push settings.
    pub settings: PushSettings,
    /// The user who last set them, or empty if authentication was disabled.
    pub owner: String,
    /// The signing secrets, newest first.
    pub secrets: Vec<PushSecret>,
}

impl Machine {
    /// Returns the queues that have push settings.
    pub fn push_queues(&self) -> Vec<PushQueue> {
        let view = |&id: &u64| {
            let queue = &self.state.queues[id];
            let (settings, record) = (queue.settings().push.as_deref()?.clone(), queue.push_record()?.clone());
            Some(PushQueue { id, name: queue.name.clone(), settings, owner: record.owner, secrets: record.secrets })
        };
        self.state.queues.pushed().iter().filter_map(view).collect()
    }
}
