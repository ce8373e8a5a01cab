//! The status of PostgreSQL outboxes.

use dwell_proto::v1;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;

impl Client {
    /// Reports that this relay is working on an outbox. Call it every 5 seconds: after 30 seconds without a report, the
    /// relay counts as absent until it reports again or the outbox is [deleted](Client::delete_outbox).
    ///
    /// # Errors
    ///
    /// - [`Error::InvalidArgument`] if the name is empty, or the name or the problem is too long.
    /// - [`Error::ResourceExhausted`] if the namespace or the user has too many outboxes.
    pub async fn report_outbox(&self, report: v1::ReportOutboxRequest) -> Result<(), Error> {
        self.core.call(Policy::DECLARE, report).await.result.map(drop)
    }

    /// Returns the user's outboxes, or those of all users if the user may view all queues.
    pub async fn list_outboxes(&self) -> Result<Vec<v1::Outbox>, Error> {
        Ok(self.read(v1::ListOutboxesRequest {}).await?.outboxes)
    }

    /// Deletes the status of an outbox that is no longer in use. Only an administrator can name its `user`.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if there is no such outbox.
    /// - [`Error::Unknown`] if a response was lost and the outbox no longer existed when the call was retried.
    pub async fn delete_outbox(&self, name: impl Into<String>, user: Option<&str>) -> Result<(), Error> {
        let message = v1::DeleteOutboxRequest { name: name.into(), user: user.map(str::to_owned) };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }
}
