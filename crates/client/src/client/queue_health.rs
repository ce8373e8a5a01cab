//! The consumers and recent statistics of queues.

use dwell_proto::v1;

use crate::client::{Client, PAGE};
use crate::types::error::Error;

impl Client {
    /// Returns the streaming consumers of a queue, oldest first.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn list_consumers(&self, queue: impl Into<String>) -> Result<Vec<v1::QueueConsumer>, Error> {
        let queue: String = queue.into();
        let request = |page_token| v1::ListConsumersRequest { queue: queue.clone(), page_size: PAGE, page_token };
        self.read_pages(request, |page| (page.consumers, page.next_page_token)).await
    }

    /// Returns the delay queues that have messages and may dead-letter them to `queue`, or to any queue if that is
    /// empty. No other call on `queue` covers these messages.
    ///
    /// # Errors
    ///
    /// Returns [`Error::PermissionDenied`] if the user has no permission on `queue`.
    pub async fn list_delay_queues(&self, queue: impl Into<String>) -> Result<v1::ListDelayQueuesResponse, Error> {
        self.read(v1::ListDelayQueuesRequest { queue: queue.into() }).await
    }

    /// Returns a queue's depth, rates and lateness during the last hour, oldest first.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn queue_samples(&self, queue: impl Into<String>) -> Result<Vec<v1::QueueSample>, Error> {
        Ok(self.read(v1::GetQueueSamplesRequest { queue: queue.into() }).await?.samples)
    }
}
