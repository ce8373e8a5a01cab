//! The ordering of publishes after cancelled calls that are still in flight.

use parking_lot::Mutex;
use tokio::sync::watch;

/// The attempts in flight that carry a cancelled call.
///
/// A batch continues for its other calls. Publishes wait for it, or a cancelled recall could remove a message that its
/// caller publishes next.
#[derive(Debug, Default)]
pub(crate) struct PublishFence {
    /// At most one receiver for each batch. It is notified or closed once the attempt has ended.
    attempts: Mutex<Vec<watch::Receiver<()>>>,
}

impl PublishFence {
    /// Makes later publishes wait until `batch` is next notified, or is closed.
    pub(crate) fn add(&self, mut batch: watch::Receiver<()>) {
        drop(batch.borrow_and_update());

        let mut attempts = self.attempts.lock();
        attempts.retain(is_in_flight);
        if !attempts.iter().any(|attempt| attempt.same_channel(&batch)) {
            attempts.push(batch);
        }
    }

    /// Returns the attempts that a publish must wait for. It does not wait for those that are added later.
    pub(crate) fn attempts(&self) -> Vec<watch::Receiver<()>> {
        let mut attempts = self.attempts.lock();
        attempts.retain(is_in_flight);
        attempts.clone()
    }
}

fn is_in_flight(attempt: &watch::Receiver<()>) -> bool {
    matches!(attempt.has_changed(), Ok(false))
}
