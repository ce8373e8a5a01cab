//! Users of the API behind the connections.
//!
//! Connections of one user with one password share a client, and with it the streams to the cluster: what many of them say travels
//! together, and an idle connection costs next to nothing.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use dwell_client::{Client, ClientOptions, Error, Publisher, PublisherOptions, Token};
use parking_lot::Mutex;

use crate::connection::Proof;

/// How long the cluster may take to say whether somebody is a user. His connection holds its place meanwhile, and is not read.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How the API is reached: with the address that the login is to count for, where there is one.
pub type Way = Arc<dyn Fn(Option<SocketAddr>) -> ClientOptions + Send + Sync>;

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
}

/// All that are in use.
pub struct Accounts {
    addresses: Vec<String>,
    way: Way,
    /// By name and password. Who has a token is alone: it ends, or is renewed, for one connection.
    open: Mutex<HashMap<(String, String), Weak<Account>>>,
}

impl Accounts {
    /// Of the cluster whose nodes have these addresses.
    pub fn new(addresses: Vec<String>, way: Way) -> Accounts {
        Accounts { addresses, way, open: Mutex::default() }
    }

    /// Asks the cluster whether this is a user. Errors: [`Error::Unauthenticated`]; [`Error::Unavailable`].
    pub async fn log_in(&self, proof: Proof, from: Option<SocketAddr>) -> Result<Arc<Account>, Error> {
        let Proof { user, password } = proof;
        // A token says whose it is.
        let subject = subject(&password);
        let token = subject.is_some().then(|| Token::new(&password)).transpose()?;
        let user = subject.unwrap_or(user);
        // Each time anew, whoever else is logged in: it may be another password by now.
        check(&self.client(from, &user, &password, token.as_ref())?).await?;
        let account = self.account(user, password, token)?;
        // Its calls come from no address, and are verified apart: many first ones at once would be refused meanwhile.
        check(&account.client).await?;
        Ok(account)
    }

    /// The one that is open, or a new one.
    fn account(&self, user: String, password: String, token: Option<Token>) -> Result<Arc<Account>, Error> {
        let mut open = self.open.lock();
        open.retain(|_, account| account.strong_count() > 0);
        let key = (user.clone(), password.clone());
        if let Some(account) = open.get(&key).and_then(Weak::upgrade) {
            return Ok(account);
        }
        let client = self.client(None, &user, &password, token.as_ref())?;
        let publisher = client.publisher(PublisherOptions::default());
        let is_shared = token.is_none();
        let account = Arc::new(Account { user, client, publisher, token });
        if is_shared {
            open.insert(key, Arc::downgrade(&account));
        }
        Ok(account)
    }

    /// Takes a new secret of a user who has logged in. Passwords do not end, and are not looked at. Errors: [`Error::Unauthenticated`] if it
    /// is no token of this user; [`Error::Unavailable`].
    pub async fn renew(&self, account: &Account, secret: &str, from: Option<SocketAddr>) -> Result<(), Error> {
        let Some(token) = &account.token else { return Ok(()) };
        if subject(secret).as_ref() != Some(&account.user) {
            return Err(Error::Unauthenticated(format!("this is no token of `{}`", account.user)));
        }
        check(&self.client(from, &account.user, secret, Some(&Token::new(secret)?))?).await?;
        token.renew(secret)
    }

    fn client(
        &self,
        from: Option<SocketAddr>,
        user: &str,
        password: &str,
        token: Option<&Token>,
    ) -> Result<Client, Error> {
        let options = (self.way)(from);
        let options = match token {
            Some(token) => options.token(token.clone()),
            None => options.login(user, password),
        };
        Client::connect_with(&self.addresses, options)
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
