//! Queues that last as long as somebody does: for replies, and for what one subscriber alone wants.

use std::sync::Arc;
use std::time::Duration;

use crate::call::Core;
use crate::consumer::Consumer;
use crate::error::Error;
use crate::options::ConsumeOptions;

/// Keeps a queue, through changes of the leader as a consumer does. It takes no messages, and costs no traffic of its own.
///
/// When it is dropped, or its process dies, the queue is deleted with what it holds, after the session timeout.
#[derive(Debug)]
pub struct QueueKeeper(Consumer);

impl QueueKeeper {
    pub(crate) async fn start(core: Arc<Core>, queue: String, session_timeout: Duration) -> Result<QueueKeeper, Error> {
        let options = ConsumeOptions { keeper: true, credit: 0, session_timeout, ..ConsumeOptions::default() };
        Consumer::start(core, queue, options).await.map(QueueKeeper)
    }

    /// For consumers that are to end with its queue: see [`ConsumeOptions::kept_by`].
    pub fn id(&self) -> &str {
        self.0.consumer_id()
    }

    /// True if it keeps nothing any more: the queue was deleted, as it is when its keeper is away for longer than the session timeout; or
    /// no node was reached within the retry deadline. It does not go on with a new queue of the same name.
    pub fn has_ended(&self) -> bool {
        self.0.has_ended()
    }

    /// Deletes the queue, with what it holds. Errors: as [`Consumer::close`].
    pub async fn close(self) -> Result<(), Error> {
        self.0.close().await
    }
}
