//! The interface to an identity provider. `dwell-oidc` implements it, so that the server builds without that library.

use futures::future::BoxFuture;

/// A service that authenticates people in their browser.
///
/// An implementation keeps no state for a login, so any node can finish it. The `secret` ties the two steps together.
/// It is random, and only the browser that started the login keeps it.
pub trait IdentityProvider: Send + Sync {
    /// Returns the URL at which the browser logs in. The URL must not reveal `secret`.
    fn authorization_url<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<String, SignOnError>>;

    /// Verifies the query string with which the provider sent the browser back, and returns who has logged in.
    fn verify<'a>(&'a self, secret: &'a str, query: &'a str) -> BoxFuture<'a, Result<ExternalAccount, SignOnError>>;
}

/// An account that an identity provider has authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalAccount {
    /// The provider's issuer URL.
    pub issuer: String,
    /// The provider's permanent ID for the account.
    pub subject: String,
    /// The value of the user claim, which need not be unique or a valid user name.
    pub name: String,
    /// The values of the groups claim.
    pub groups: Vec<String>,
}

/// The reason why an identity provider has not authenticated an account.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignOnError {
    /// The login is not valid. The browser is told why.
    #[error("{0}")]
    Refused(String),
    /// The provider is unreachable or misconfigured. The text is only logged, because it can name files and hosts.
    #[error("{0}")]
    Unavailable(String),
}
