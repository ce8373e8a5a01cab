//! Exclusive queues, which are deleted when their owner's session ends.

use std::sync::Arc;
use std::time::Duration;

use dwell_proto::v1::Queue;

use crate::config::options::ConsumeOptions;
use crate::connection::retry::Core;
use crate::consumer::{Consumer, SharedStreams};
use crate::types::error::Error;

/// A handle that represents exclusive ownership of a queue.
///
/// Ownership is tied to a session that survives leader changes. Unlike a consumer's session, it receives no messages
/// and generates no traffic. If this handle is dropped or the client process dies, the queue and its messages are
/// deleted after the session timeout.
#[derive(Debug)]
pub struct QueueOwnership {
    session: Consumer,
    queue_id: u64,
}

impl QueueOwnership {
    pub(crate) async fn start(
        core: &Core,
        streams: Arc<SharedStreams>,
        queue: &Queue,
        session_timeout: Duration,
    ) -> Result<QueueOwnership, Error> {
        let options = ConsumeOptions { exclusive_owner: true, credit: 0, session_timeout, ..ConsumeOptions::default() };
        let options = options.always_prefetch(true).reconnect_forever(false);
        let core = Arc::new(core.pinned_to_queue(queue.id));
        let session = Consumer::start(core, streams, queue.name.clone(), options).await?;
        Ok(QueueOwnership { session, queue_id: queue.id })
    }

    /// Returns the ID of the queue.
    pub fn queue_id(&self) -> u64 {
        self.queue_id
    }

    /// Returns `true` if the queue was deleted while its owner was connected, and therefore not by a session timeout.
    pub fn saw_deletion(&self) -> bool {
        self.session.saw_deletion()
    }

    /// Returns `true` if this client no longer owns the queue.
    ///
    /// Ownership ends if no node is reachable within the retry deadline, or if the queue is deleted. For example, the
    /// server deletes the queue when its owner stays disconnected for longer than the session timeout. Ownership does
    /// not carry over to a new queue with the same name.
    pub fn has_ended(&self) -> bool {
        self.session.has_ended()
    }

    /// Deletes the queue and its messages.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Consumer::close`].
    pub async fn close(self) -> Result<(), Error> {
        self.session.close().await
    }
}
