//! The part of single sign-on that a node provides.

use dwell_transport::Remote;
use futures::future::BoxFuture;
use tonic::Status;

/// Logins through an identity provider. A random `secret` that only the browser keeps ties the two steps together.
pub trait SingleSignOn: Send + Sync {
    /// Returns the origin of the console to which the provider sends browsers back.
    fn console_url(&self) -> &str;

    /// Returns the URL of the provider's login page.
    ///
    /// # Errors
    /// Fails with `UNAVAILABLE` if the provider cannot be reached.
    fn start<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<String, Status>>;

    /// Verifies the query string that the provider returned, updates the account's user, and returns its name.
    ///
    /// # Errors
    /// Fails with `UNAUTHENTICATED` if the login is refused, and with `UNAVAILABLE` if it cannot be decided.
    fn finish<'a>(
        &'a self,
        client: &'a Remote,
        secret: &'a str,
        query: &'a str,
    ) -> BoxFuture<'a, Result<String, Status>>;
}
