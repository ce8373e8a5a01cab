//! Exclusive queues, which are deleted when their owner's session ends.

use std::sync::Arc;
use std::time::Duration;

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
pub struct QueueOwnership(Consumer);

impl QueueOwnership {
    pub(crate) async fn start(
        core: Arc<Core>,
        streams: Arc<SharedStreams>,
        queue: String,
        session_timeout: Duration,
    ) -> Result<QueueOwnership, Error> {
        let options = ConsumeOptions { exclusive_owner: true, credit: 0, session_timeout, ..ConsumeOptions::default() };
        let options = options.always_prefetch(true).reconnect_forever(false);
        Consumer::start(core, streams, queue, options).await.map(QueueOwnership)
    }

    /// Returns the owner ID. Pass it to [`ConsumeOptions::exclusive_owner_id`] to tie a consumer to this queue.
    pub fn id(&self) -> &str {
        self.0.consumer_id()
    }

    /// Returns `true` if this client no longer owns the queue.
    ///
    /// Ownership ends if no node is reachable within the retry deadline, or if the queue is deleted. For example, the
    /// server deletes the queue when its owner stays disconnected for longer than the session timeout. Ownership does
    /// not carry over to a new queue with the same name.
    pub fn has_ended(&self) -> bool {
        self.0.has_ended()
    }

    /// Deletes the queue and its messages.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`Consumer::close`].
    pub async fn close(self) -> Result<(), Error> {
        self.0.close().await
    }
}
