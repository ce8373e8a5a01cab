//! Authenticated users and their broker clients.
//!
//! AMQP connections with the same credentials and namespace share one Dwell client and its streams. This allows their
//! requests to be batched, and keeps idle connections cheap.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_client::{Client, ClientOptions, Error, Publisher, PublisherOptions, Token};
use dwell_proto::api::Broker;
use dwell_transport::{CertificateName, Remote};
use parking_lot::Mutex;

/// The maximum size of a message that is delivered inline. The gateway fetches larger messages with a separate request,
/// to keep its stream decoding buffers small.
const INLINE_BYTES_MAX: u64 = 128 * 1024;
/// The timeout for verifying credentials. A timeout is needed because a pending login counts toward the connection
/// limit, and the gateway does not read from the socket until the login completes.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The name that RabbitMQ gives to a client without credentials.
const ANONYMOUS_USER: &str = "guest";

/// The Dwell broker that the AMQP gateway forwards requests to.
pub enum Backend {
    /// A node in the same process. The function takes a client's address and certificate, and returns a broker handle
    /// for that client.
    Node(Arc<dyn Fn(Remote) -> Arc<dyn Broker> + Send + Sync>),
    /// A cluster that is reached over gRPC.
    Grpc {
        /// The `host:port` addresses of one or more cluster nodes.
        addresses: Vec<String>,
        /// The base options for the per-user clients. They do not include credentials.
        options: Box<ClientOptions>,
    },
}

/// The Dwell client and publisher that an authenticated user's connections share. The account is dropped when its last
/// connection closes.
#[derive(Debug)]
pub struct Account {
    /// The user's name.
    pub user: String,
    /// The Dwell client used to declare resources and consume messages.
    pub client: Client,
    /// The publisher shared by all connections of this account.
    pub publisher: Publisher,
    /// The token that the user authenticated with, if any.
    token: Option<Token>,
    /// The accounts that use the same credentials to access other namespaces, keyed by namespace name.
    elsewhere: Mutex<HashMap<String, Weak<Account>>>,
}

impl Account {
    fn new(user: String, client: Client, token: Option<Token>) -> Arc<Account> {
        // RabbitMQ clients expect publishes to block, not fail, when the broker is low on memory or disk space.
        let publisher = client.publisher(PublisherOptions::default().wait_for_capacity(true));
        Arc::new(Account { user, client, publisher, token, elsewhere: Mutex::default() })
    }

    /// Returns the client for calls that the audit log attributes to the connection from `address`.
    pub fn client_for(&self, address: Option<SocketAddr>) -> Client {
        address.map_or_else(|| self.client.clone(), |address| self.client.on_behalf_of(address))
    }

    /// Returns an account for `namespace` that uses the same credentials, creating the account if necessary. Other
    /// connections can reuse it for as long as `self` is alive.
    pub fn within(&self, namespace: &str) -> Arc<Account> {
        let mut elsewhere = self.elsewhere.lock();
        elsewhere.retain(|_, account| account.strong_count() > 0);
        if let Some(account) = elsewhere.get(namespace).and_then(Weak::upgrade) {
            return account;
        }
        let account = Account::new(self.user.clone(), self.client.with_namespace(namespace), self.token.clone());
        elsewhere.insert(namespace.to_owned(), Arc::downgrade(&account));
        account
    }
}

/// The registry of accounts that are in use.
pub struct Accounts {
    backend: Backend,
    /// The accounts that are shared between connections. Accounts authenticated with a token are never shared, because
    /// token expiry and renewal are handled per connection.
    open: Mutex<HashMap<(String, Secret), Weak<Account>>>,
}

/// A login credential. Connections share an account only if both the user name and this credential match.
#[derive(PartialEq, Eq, Hash)]
enum Secret {
    Password(String),
    /// A client certificate, identified by its expiry time.
    Certificate(SystemTime),
    None,
}

impl Accounts {
    /// Creates an empty set of accounts.
    pub fn new(backend: Backend) -> Accounts {
        Accounts { backend, open: Mutex::default() }
    }

    /// Authenticates a user with a password, or with a token given as the password.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unauthenticated`] for invalid credentials, or [`Error::Unavailable`] if the cluster cannot
    /// verify them in time.
    pub async fn log_in(
        &self,
        user: String,
        password: String,
        from: Option<SocketAddr>,
    ) -> Result<Arc<Account>, Error> {
        let remote = Remote { address: from, ..Remote::default() };
        // The token's subject overrides the user name.
        if let Some(user) = subject(&password) {
            let token = Token::new(&password)?;
            let client = |remote| self.client(remote, |options| options.token(token.clone()));
            return self.enter(remote, client, |client| Ok(Account::new(user, client()?, Some(token.clone())))).await;
        }
        let client = |remote| self.client(remote, |options| options.login(&user, &password));
        self.enter(remote, client, |client| self.shared(user.clone(), Secret::Password(password.clone()), client)).await
    }

    /// Authenticates the user named in a client certificate.
    pub async fn log_in_by_certificate(
        &self,
        certificate: CertificateName,
        from: Option<SocketAddr>,
    ) -> Result<Arc<Account>, Error> {
        let client = |remote| self.client(remote, |options| options);
        let user = certificate.name.clone();
        let secret = Secret::Certificate(certificate.until);
        let remote = Remote { address: from, certificate: Some(certificate), ..Remote::default() };
        self.enter(remote, client, |client| self.shared(user, secret, client)).await
    }

    /// Admits a client without credentials if authentication is disabled.
    pub async fn log_in_anonymously(&self, from: Option<SocketAddr>) -> Result<Arc<Account>, Error> {
        let client = |remote| self.client(remote, |options| options);
        let remote = Remote { address: from, ..Remote::default() };
        self.enter(remote, client, |client| self.shared(ANONYMOUS_USER.to_owned(), Secret::None, client)).await
    }

    async fn enter(
        &self,
        remote: Remote,
        client: impl Fn(Remote) -> Result<Client, Error>,
        account: impl FnOnce(&dyn Fn() -> Result<Client, Error>) -> Result<Arc<Account>, Error>,
    ) -> Result<Arc<Account>, Error> {
        // Verify every login, even if the user already has a connection, because the password may have changed.
        check(&client(remote.clone())?).await?;
        // The shared client has no single address. Inside a node, it inherits the verified password.
        let account = account(&|| client(Remote { address: None, ..remote.clone() }))?;
        // Over gRPC, it has its own connection. Authenticate that now, or an initial burst of requests would be
        // rejected while the credentials are being verified.
        check(&account.client).await?;
        Ok(account)
    }

    /// Returns the shared account for these credentials, creating it if necessary.
    fn shared(
        &self,
        user: String,
        secret: Secret,
        client: &dyn Fn() -> Result<Client, Error>,
    ) -> Result<Arc<Account>, Error> {
        let mut open = self.open.lock();
        open.retain(|_, account| account.strong_count() > 0);
        let key = (user.clone(), secret);
        if let Some(account) = open.get(&key).and_then(Weak::upgrade) {
            return Ok(account);
        }
        let account = Account::new(user, client()?, None);
        open.insert(key, Arc::downgrade(&account));
        Ok(account)
    }

    /// Replaces the account's token. Does nothing if the user did not authenticate with a token.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unauthenticated`] if `secret` is not a valid token for this user, or [`Error::Unavailable`] if
    /// the cluster cannot verify it in time.
    pub async fn renew(&self, account: &Account, secret: &str, from: Option<SocketAddr>) -> Result<(), Error> {
        let Some(token) = &account.token else { return Ok(()) };
        if subject(secret).as_ref() != Some(&account.user) {
            return Err(Error::Unauthenticated(
                format!("the new secret is not a token for user `{}`", account.user).into(),
            ));
        }
        let new = Token::new(secret)?;
        check(&self.client(Remote { address: from, ..Remote::default() }, |options| options.token(new))?).await?;
        token.renew(secret)
    }

    fn client(&self, remote: Remote, log_in: impl FnOnce(ClientOptions) -> ClientOptions) -> Result<Client, Error> {
        let configure = |options: ClientOptions| log_in(options.message_bytes_max(INLINE_BYTES_MAX));
        match &self.backend {
            Backend::Node(broker) => Client::with_broker(broker(remote), configure(ClientOptions::default())),
            Backend::Grpc { addresses, options } => Client::connect_with(addresses, configure((**options).clone())),
        }
    }
}

/// Verifies the client's credentials with the cluster.
async fn check(client: &Client) -> Result<(), Error> {
    let late = |_| Error::Unavailable { deadline: LOGIN_TIMEOUT, cause: "authentication timed out".into() };
    tokio::time::timeout(LOGIN_TIMEOUT, client.check_login()).await.map_err(late)?
}

/// Returns the subject of a JWT, or `None` if `token` is not a JWT with a subject. The signature is not checked here;
/// the cluster verifies it.
fn subject(token: &str) -> Option<String> {
    let mut parts = token.split('.');
    let (Some(_), Some(claims), Some(_), None) = (parts.next(), parts.next(), parts.next(), parts.next()) else {
        return None;
    };
    let claims: serde_json::Value = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    Some(claims.get("sub")?.as_str()?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_names_its_user_and_a_password_does_not() {
        let token = |claims: &str| format!("e30.{}.c2lnbmF0dXJl", BASE64_URL_SAFE_NO_PAD.encode(claims));
        assert_eq!(subject(&token(r#"{"sub":"ada"}"#)).as_deref(), Some("ada"));
        for other in [&token("{}"), "correct.horse.battery", "guest", "a.b", "..."] {
            assert_eq!(subject(other), None, "{other}");
        }
    }
}
