//! Erasure of deleted data from the nodes' files.

use dwell_proto::v1;

use crate::client::Client;
use crate::connection::retry::Policy;
use crate::types::error::Error;

impl Client {
    /// Asks every node to erase from its files all data that has been deleted so far, in all namespaces. Returns the
    /// request's ID without waiting for the nodes. Follow each of them with [`Client::erasure_status`].
    ///
    /// # Errors
    ///
    /// Returns [`Error::PermissionDenied`] unless the user is an administrator.
    pub async fn request_erasure(&self) -> Result<v1::RequestErasureResponse, Error> {
        self.core.call(Policy::WRITE, v1::RequestErasureRequest {}).await.result
    }

    /// Returns the outcome of the latest erasure on the node at `address`. Does not retry.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] if the node does not respond.
    pub async fn erasure_status(&self, address: &str) -> Result<v1::GetErasureStatusResponse, Error> {
        let max_wait = self.core.options.attempt_timeout + self.core.login_wait();
        self.call_node(address, max_wait, |channel| channel.call(v1::GetErasureStatusRequest {})).await
    }
}
