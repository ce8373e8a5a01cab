//! Operations that explain failures: a job's attempts across queues, and groups of similar errors.

use dwell_proto::v1;

use crate::client::Client;
use crate::types::error::Error;

/// Failures.
impl Client {
    /// Returns the history of a job in every queue that it was dead-lettered or moved through.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn job_history(&self, handle: &v1::Handle) -> Result<v1::GetJobHistoryResponse, Error> {
        self.core.scope.check_handle(&handle.namespace)?;
        let queue = handle.queue.clone();
        let sequence = handle.sequence;
        self.read(v1::GetJobHistoryRequest { queue, sequence, message_id: String::new() }).await
    }

    /// Like [`Client::job_history`], for the newest message with an ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist or has no record of the ID.
    pub async fn job_history_by_id(&self, queue: &str, message_id: &str) -> Result<v1::GetJobHistoryResponse, Error> {
        self.read(v1::GetJobHistoryRequest { queue: queue.into(), sequence: 0, message_id: message_id.into() }).await
    }

    /// Groups the messages of one queue, or of all queues, by their last error. This reads every message in `states`, or
    /// in all states if it is empty. With `retrying`, it reads only those that wait for another attempt.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::Unknown`] if the scan was interrupted. It can be repeated.
    pub async fn error_groups(
        &self,
        queue: Option<&str>,
        states: &[v1::MessageState],
        retrying: bool,
    ) -> Result<v1::ListErrorGroupsResponse, Error> {
        let queue = queue.unwrap_or_default().into();
        let states = states.iter().map(|&state| state.into()).collect();
        let mut responses = self.read(v1::ListErrorGroupsRequest { queue, states, retrying }).await?;
        while let Some(response) =
            responses.message().await.map_err(|status| Error::from_unfinished_scan(Some(&status)))?
        {
            if response.done {
                return Ok(response);
            }
        }
        Err(Error::from_unfinished_scan(None))
    }
}
