//! Message history: the recorded events of messages, including those that have left their queue.

use dwell_proto::v1;

use crate::client::{Client, PAGE};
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
        let queue = queue.into();
        let message_id = message_id.into();
        self.read(v1::GetHistoryRequest { queue, message_id, sequence: 0 }).await
    }

    /// Like [`Client::history`], but returns the events of the one message that `handle` identifies.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn history_by_handle(&self, handle: &v1::Handle) -> Result<v1::GetHistoryResponse, Error> {
        self.core.scope.check_handle(&handle.namespace)?;
        let queue = handle.queue.clone();
        let sequence = handle.sequence;
        self.read(v1::GetHistoryRequest { queue, message_id: String::new(), sequence }).await
    }

    /// Returns the last `limit` jobs that left a queue with one of `outcomes`, or in any way if it is empty, most recent
    /// first. The result says which jobs the queue's history covers. If it has a page token, there may be older jobs.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::InvalidArgument`] if one of `outcomes` does not end a job.
    pub async fn finished_jobs(
        &self,
        queue: &str,
        outcomes: &[v1::HistoryEventKind],
        limit: usize,
    ) -> Result<v1::ListFinishedJobsResponse, Error> {
        let mut jobs = Vec::<v1::FinishedJob>::new();
        let mut page_token = String::new();
        loop {
            let outcomes = outcomes.iter().map(|&outcome| i32::from(outcome)).collect();
            let page_size = u32::try_from(limit - jobs.len()).unwrap_or(PAGE).clamp(1, PAGE);
            let request = v1::ListFinishedJobsRequest { queue: queue.into(), outcomes, page_size, page_token };
            let mut page = self.read(request).await?;
            jobs.append(&mut page.jobs);
            if jobs.len() >= limit || page.next_page_token.is_empty() {
                jobs.truncate(limit);
                return Ok(v1::ListFinishedJobsResponse { jobs, ..page });
            }
            page_token = page.next_page_token;
        }
    }
}
