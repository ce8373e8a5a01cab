//! The ordering of publishes after cancelled mutations that may still take effect.

use parking_lot::Mutex;
use tokio::sync::watch;

/// The unanswered batches that carry or withdraw a cancelled call.
///
/// An attempt that has failed can still reach the log. Only the answer to a batch shows that its sequence numbers are
/// used up. Publishes wait for that, or a cancelled recall could remove a message that its caller publishes next.
#[derive(Debug, Default)]
pub(crate) struct PublishFence {
    /// At most one receiver for each batch. It is closed once the batch is answered or has timed out.
    batches: Mutex<Vec<watch::Receiver<bool>>>,
}

impl PublishFence {
    /// Makes later publishes wait until `batch` is closed. Does nothing unless its value says that it has been sent.
    pub(crate) fn add(&self, mut batch: watch::Receiver<bool>) {
        if !*batch.borrow_and_update() {
            return;
        }

        let mut batches = self.batches.lock();
        batches.retain(is_unanswered);
        if !batches.iter().any(|known| known.same_channel(&batch)) {
            batches.push(batch);
        }
    }

    /// Returns the batches that a publish must wait for. It does not wait for those that are added later.
    pub(crate) fn batches(&self) -> Vec<watch::Receiver<bool>> {
        let mut batches = self.batches.lock();
        batches.retain(is_unanswered);
        batches.clone()
    }
}

fn is_unanswered(batch: &watch::Receiver<bool>) -> bool {
    batch.has_changed().is_ok()
}
