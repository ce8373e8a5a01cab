//! Message history: the recorded events of messages, including those that have left their queue.

use dwell_proto::v1;

use crate::client::Client;
use crate::types::error::Error;

/// Message history.
impl Client {
    /// Returns the newest 1000 events of the messages with the given ID, oldest first.
    ///
    /// An empty list does not prove that the message never existed. Unless [`complete`](crate::History::complete) is
    /// set, the history covers only the time since [`since_ms`](crate::History::since_ms).
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::InvalidArgument`] if `message_id` is empty.
    pub async fn history(
        &self,
        queue: impl Into<String>,
        message_id: impl Into<String>,
    ) -> Result<v1::GetHistoryResponse, Error> {
        let (queue, message_id) = (queue.into(), message_id.into());
        self.read(v1::GetHistoryRequest { queue, message_id, sequence: 0 }).await
    }

    /// Like [`Client::history`], but returns the events of the one message that `handle` identifies.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn history_by_handle(&self, handle: &v1::Handle) -> Result<v1::GetHistoryResponse, Error> {
        self.core.scope.check_handle(&handle.namespace)?;
        let (queue, sequence) = (handle.queue.clone(), handle.sequence);
        self.read(v1::GetHistoryRequest { queue, message_id: String::new(), sequence }).await
    }
}
