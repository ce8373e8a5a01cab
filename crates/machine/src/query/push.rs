//! Lists the queues that the leader must push.

use super::machine::Machine;
use crate::command::{EndpointCredentials, HIDDEN_QUERY, Owner, PushSecret, PushSettings, Suspension};

/// A queue with push settings. No other view contains secrets, and this one must never reach a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushQueue {
    /// The queue's ID.
    pub id: u64,
    /// The queue's name.
    pub name: String,
    /// The push settings.
    pub settings: PushSettings,
    /// The user who set the URL.
    pub owner: Owner,
    /// The reason why the queue must not be pushed.
    pub suspension: Option<Suspension>,
    /// The end of the last [pause](crate::HoldPush), or 0. A new pause is not announced as a change.
    pub held_until_ms: u64,
    /// The number of times that cluster time has been set. The end of a pause is valid only for one such number.
    pub time_changes: u64,
    /// The signing secrets, newest first.
    pub secrets: Vec<PushSecret>,
    /// The query and the header values that `settings` omits.
    pub credentials: EndpointCredentials,
}

impl PushQueue {
    /// Returns the URL with its query.
    pub fn url(&self) -> String {
        match self.settings.url.strip_suffix(HIDDEN_QUERY) {
            Some(start) => format!("{start}?{}", self.credentials.query),
            None => self.settings.url.clone(),
        }
    }
}

impl Machine {
    /// Returns the [URL](PushQueue::url) of the queue `id`, if it exists and has one.
    pub fn push_url(&self, id: u64) -> Option<String> {
        self.state.queues.pushed().contains(&id).then(|| self.push_queue(id)).flatten().map(|queue| queue.url())
    }

    /// Returns the queues that have push settings.
    pub fn push_queues(&self) -> Vec<PushQueue> {
        self.state.queues.pushed().iter().filter_map(|id| self.push_queue(*id)).collect()
    }

    /// Returns whether `secret` signs the push requests of `queue`.
    pub fn signs_with(&self, queue: &str, secret: &PushSecret) -> bool {
        let record = self.state.queues.find(queue).and_then(|queue| queue.push_record());
        record.is_some_and(|record| record.secrets.contains(secret))
    }

    pub(super) fn push_queue(&self, id: u64) -> Option<PushQueue> {
        let queue = &self.state.queues[id];
        let record = queue.push_record()?;
        Some(PushQueue {
            id,
            name: queue.name.clone(),
            settings: queue.settings().push.as_deref()?.clone(),
            owner: record.owner(),
            suspension: Suspension::from_stored(record.suspension),
            held_until_ms: record.held_until_ms,
            time_changes: self.state.clock.changes(),
            secrets: record.secrets.clone(),
            credentials: record.credentials.clone().unwrap_or_default(),
        })
    }
}
