//! Policies, which apply settings to queues and exchanges by name.

use dwell_proto::v1;

use crate::client::Client;
use crate::connection::retry;
use crate::types::error::Error;

impl Client {
    /// Creates or replaces a policy. Requires an administrator.
    ///
    /// The policy applies to existing queues and exchanges, and to those that are declared later. In a large namespace,
    /// existing ones are updated in the background. [`Client::list_policies`] reports whether that has finished.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # use dwell_client::{Client, Error, Policy, PolicySettings};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let settings = Some(PolicySettings { message_ttl_ms: Some(5000), ..PolicySettings::default() });
    /// client.set_policy(Policy { name: "retry".into(), pattern: "^wait".into(), settings, ..Policy::default() }).await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::InvalidArgument`] if the name, the pattern or a setting is invalid.
    pub async fn set_policy(&self, policy: v1::Policy) -> Result<(), Error> {
        let message = v1::SetPolicyRequest { policy: Some(policy) };
        self.core.call(retry::Policy::DECLARE, message).await.result.map(drop)
    }

    /// Deletes a regular policy. Requires an administrator.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the policy does not exist.
    /// - [`Error::Unknown`] if a response was lost and the policy no longer existed when the call was retried.
    pub async fn delete_policy(&self, policy: impl Into<String>) -> Result<(), Error> {
        self.remove_policy(policy.into(), false).await
    }

    /// Deletes an operator policy. See [`Client::delete_policy`].
    pub async fn delete_operator_policy(&self, policy: impl Into<String>) -> Result<(), Error> {
        self.remove_policy(policy.into(), true).await
    }

    async fn remove_policy(&self, policy: String, operator: bool) -> Result<(), Error> {
        let message = v1::DeletePolicyRequest { policy, operator };
        self.core.call(retry::Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Returns the namespace's policies and its default queue type.
    pub async fn list_policies(&self) -> Result<v1::ListPoliciesResponse, Error> {
        self.read(v1::ListPoliciesRequest {}).await
    }

    /// Sets the type of durable, non-exclusive, non-auto-delete queues that are declared over AMQP without
    /// `x-queue-type`. Existing queues keep their type. Requires an administrator.
    pub async fn set_default_queue_type(&self, queue_type: v1::QueueType) -> Result<(), Error> {
        let message = v1::SetDefaultQueueTypeRequest { queue_type: queue_type.into() };
        self.core.call(retry::Policy::WRITE, message).await.result.map(drop)
    }
}
