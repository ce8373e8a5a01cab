//! Stops a queue's pusher while a change of its settings is applied, so that no later delivery uses the old ones.

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The changes to the push queues of one Raft group. It supports only one reader.
#[derive(Default)]
pub struct PushChanges {
    /// A token for each queue ID, which is cancelled if the queue has changed since [`PushChanges::reset`].
    tokens: Mutex<FxHashMap<u64, CancellationToken>>,
    changed: Notify,
}

impl PushChanges {
    /// Records that a queue has changed.
    pub fn record(&self, queue: u64) {
        self.tokens.lock().entry(queue).or_default().cancel();
        self.changed.notify_one();
    }

    /// Records that a snapshot has replaced all queues.
    pub fn record_all(&self) {
        self.tokens.lock().values().for_each(CancellationToken::cancel);
        self.changed.notify_one();
    }

    /// Waits until a change has been recorded since the last call.
    pub async fn wait(&self) {
        self.changed.notified().await;
    }

    /// Forgets the recorded changes. Call this before reading the queues.
    pub fn reset(&self) {
        self.tokens.lock().retain(|_, token| !token.is_cancelled());
    }

    /// Returns a token that is cancelled as soon as the settings that were read for `queue` are out of date.
    pub fn token(&self, queue: u64) -> CancellationToken {
        self.tokens.lock().entry(queue).or_default().child_token()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_stops_its_queues_pusher_even_before_it_has_started() {
        let changes = PushChanges::default();
        let running = changes.token(1);
        let other = changes.token(2);
        changes.record(1);
        changes.record(3);
        assert!(running.is_cancelled() && changes.token(3).is_cancelled() && !other.is_cancelled());
        changes.reset();
        changes.record(2);
        assert!(!changes.token(1).is_cancelled() && other.is_cancelled());
    }
}
