//! Users of the API behind the connections.
//!
//! Connections of one user with one password, in one namespace, share a client, and with it the streams to the cluster: what many of them say travels
//! together, and an idle connection costs next to nothing.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_client::{Client, ClientOptions, Error, Publisher, PublisherOptions, Token};
use dwell_transport::{CertificateName, Remote};
use parking_lot::Mutex;

use crate::transfer::INLINE_BYTES_MAX;

/// How long the cluster may take to say whether somebody is a user. His connection holds its place meanwhile, and is not read.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How the API is reached: with the address that the login is to count for, and the certificate that it is by, where there are such.
pub type Way = Arc<dyn Fn(Remote) -> ClientOptions + Send + Sync>;

/// A user who has logged in, for as long as a connection has it.
#[derive(Debug)]
pub struct Account {
    /// The user's name.
    pub user: String,
    /// Declares, consumes and receives.
    pub client: Client,
    /// Publishes what all connections of the user publish.
    pub publisher: Publisher,
    /// What the user has logged in with, if it was no password.
    token: Option<Token>,
    /// The same login in other namespaces, by their names.
    elsewhere: Mutex<HashMap<String, Weak<Account>>>,
}

impl Account {
    fn new(user: String, client: Client, token: Option<Token>) -> Arc<Account> {
        // Clients of RabbitMQ expect to be held up at a watermark, and not refused.
        let publisher = client.publisher(PublisherOptions::default().waits_for_room(true));
        Arc::new(Account { user, client, publisher, token, elsewhere: Mutex::default() })
    }

    /// The same login in another namespace: the one that is open, or a new one. It is shared for as long as this one is kept.
    pub fn within(&self, namespace: &str) -> Arc<Account> {
        let mut elsewhere = self.elsewhere.lock();
        elsewhere.retain(|_, account| account.strong_count() > 0);
        if let Some(account) = elsewhere.get(namespace).and_then(Weak::upgrade) {
            return account;
        }
        let account = Account::new(self.user.clone(), self.client.within(namespace), self.token.clone());
        elsewhere.insert(namespace.to_owned(), Arc::downgrade(&account));
        account
    }
}

/// All that are in use.
pub struct Accounts {
    addresses: Vec<String>,
    way: Way,
    /// Who has a token is alone: it ends, or is renewed, for one connection.
    open: Mutex<HashMap<(String, Secret), Weak<Account>>>,
}

/// What those have in common that share an account, beside the user's name.
#[derive(PartialEq, Eq, Hash)]
enum Secret {
    Password(String),
    /// That ends at this time.
    Certificate(SystemTime),
}

impl Accounts {
    /// Of the cluster whose nodes have these addresses.
    pub fn new(addresses: Vec<String>, way: Way) -> Accounts {
        Accounts { addresses, way, open: Mutex::default() }
    }

    /// Asks the cluster whether this is a user, with his password or a token. Errors: [`Error::Unauthenticated`]; [`Error::Unavailable`].
    pub async fn log_in(
        &self,
        user: String,
        password: String,
        from: Option<SocketAddr>,
    ) -> Result<Arc<Account>, Error> {
        // A token says whose it is.
        if let Some(user) = subject(&password) {
            let token = Token::new(&password)?;
            let client = |address| self.client(address, None, |options| options.token(token.clone()));
            return self.enter(from, client, |client| Ok(Account::new(user, client()?, Some(token.clone())))).await;
        }
        let client = |address| self.client(address, None, |options| options.login(&user, &password));
        self.enter(from, client, |client| self.shared(user.clone(), Secret::Password(password.clone()), client)).await
    }

    /// The same, of the user whom a certificate names.
    pub async fn log_in_by_certificate(
        &self,
        certificate: CertificateName,
        from: Option<SocketAddr>,
    ) -> Result<Arc<Account>, Error> {
        let client = |address| self.client(address, Some(certificate.clone()), |options| options);
        let (user, secret) = (certificate.name.clone(), Secret::Certificate(certificate.until));
        self.enter(from, client, |client| self.shared(user, secret, client)).await
    }

    async fn enter(
        &self,
        from: Option<SocketAddr>,
        client: impl Fn(Option<SocketAddr>) -> Result<Client, Error>,
        account: impl FnOnce(&dyn Fn() -> Result<Client, Error>) -> Result<Arc<Account>, Error>,
    ) -> Result<Arc<Account>, Error> {
        // Each time anew, whoever else is logged in: it may be another password by now.
        check(&client(from)?).await?;
        let account = account(&|| client(None))?;
        // Its calls come from no address, and are verified apart: many first ones at once would be refused meanwhile.
        check(&account.client).await?;
        Ok(account)
    }

    /// The one that is open, or a new one.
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

    /// Takes a new secret of a user who has logged in. Passwords do not end, and are not looked at. Errors: [`Error::Unauthenticated`] if it
    /// is no token of this user; [`Error::Unavailable`].
    pub async fn renew(&self, account: &Account, secret: &str, from: Option<SocketAddr>) -> Result<(), Error> {
        let Some(token) = &account.token else { return Ok(()) };
        if subject(secret).as_ref() != Some(&account.user) {
            return Err(Error::Unauthenticated(format!("this is no token of `{}`", account.user)));
        }
        let new = Token::new(secret)?;
        check(&self.client(from, None, |options| options.token(new))?).await?;
        token.renew(secret)
    }

    fn client(
        &self,
        address: Option<SocketAddr>,
        certificate: Option<CertificateName>,
        log_in: impl FnOnce(ClientOptions) -> ClientOptions,
    ) -> Result<Client, Error> {
        let options = (self.way)(Remote { address, certificate, ..Remote::default() });
        Client::connect_with(&self.addresses, log_in(options.message_bytes_max(INLINE_BYTES_MAX)))
    }
}

/// Whether the cluster lets this client in.
async fn check(client: &Client) -> Result<(), Error> {
    let late = |_| Error::Unavailable { deadline: LOGIN_TIMEOUT, reason: "the login was not verified".to_owned() };
    tokio::time::timeout(LOGIN_TIMEOUT, client.check_login()).await.map_err(late)?
}

/// Whom a token (JWT) names. It is the cluster that looks whether that is true. `None` of what is none.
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
