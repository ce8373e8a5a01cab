//! The services that the HTTP API needs from a node.

use std::sync::Arc;

use dwell_proto::api::Broker;
use dwell_transport::Remote;
use futures::future::BoxFuture;
use http::HeaderValue;
use tonic::Status;

use crate::session_store::SessionStore;
use crate::single_sign_on::SingleSignOn;

/// Memory that counts toward a user's limit until it is dropped.
pub type Reservation = Box<dyn Send + Sync>;

/// The node behind the API.
pub trait Backend: Send + Sync {
    /// Authenticates a client by the value of an `Authorization` header, or else by its session or certificate.
    ///
    /// # Errors
    /// Fails with `UNAUTHENTICATED` if authentication is enabled and the credentials are missing or invalid.
    fn authenticate(
        &self,
        client: Remote,
        credentials: Option<HeaderValue>,
    ) -> BoxFuture<'_, Result<Arc<dyn Account>, Status>>;

    /// Returns the console sessions, or `None` if authentication is disabled.
    fn sessions(&self) -> Option<&dyn SessionStore>;

    /// Returns the single sign-on, or `None` if it is not configured.
    fn single_sign_on(&self) -> Option<&dyn SingleSignOn>;
}

/// The effective permissions of a user.
#[derive(Debug, serde::Serialize, utoipa::ToSchema)]
pub struct Permissions {
    /// Whether the user may declare, update and delete.
    pub configure: bool,
    /// Whether the user may publish to an exchange, bind to a queue or trigger a schedule.
    pub write: bool,
    /// Whether the user may publish to a queue. Write permission on `amq.default` also allows this.
    pub publish: bool,
    /// Whether the user may consume.
    pub read: bool,
    /// Whether the user may recall, reschedule, expire, retry and move messages.
    pub recall: bool,
    /// Whether the user may inspect messages.
    pub browse: bool,
}

/// An authenticated client, for the duration of one request.
pub trait Account: Send + Sync {
    /// Returns the broker. Each call to it must carry the client's credentials.
    fn broker(&self) -> &dyn Broker;

    /// Returns the user's name, or `None` if authentication is disabled.
    fn user(&self) -> Option<&str>;

    /// Returns whether the user is an administrator. Always true if authentication is disabled.
    fn is_administrator(&self) -> bool;

    /// Returns whether the user may know about the queue or exchange `name`.
    fn may_list(&self, namespace: &str, name: &str) -> bool;

    /// Returns the permissions that the user has on `name` or, without a name, on anything in the namespace.
    fn permissions(&self, namespace: &str, name: Option<&str>) -> Permissions;

    /// Reserves memory for a request body.
    ///
    /// # Errors
    /// Fails with `RESOURCE_EXHAUSTED` if the user's share is used up.
    fn reserve_request(&self, bytes: usize) -> Result<Reservation, Status>;

    /// Reserves memory for a response body.
    ///
    /// # Errors
    /// Fails with `RESOURCE_EXHAUSTED` if the user's share is used up.
    fn reserve_response(&self, bytes: usize) -> Result<Reservation, Status>;
}
