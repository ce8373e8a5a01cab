//! Password hashing and verification.
//!
//! Passwords are hashed with Argon2id, which is deliberately slow so that a stolen hash is hard to crack. Clients send
//! their password with every call, so it is checked in up to three steps, each of which limits wrong guesses:
//!
//! 1. The password that the connection or session has already proved answers one guess.
//! 2. The [`LoginCache`] answers a few guesses per minute, user and address.
//! 3. Hashing waits for the [`LoginThrottle`] and for a [`HashPermit`].
//!
//! Only the last step refuses a password. The first two compare digests that only this process can compute.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_transport::{PasswordDigest, Remote};
use http::HeaderValue;
use sha2::{Digest, Sha256};

use super::directory::User;
use super::login::cache::{LoginCache, LoginKey};
use super::login::hashing_limiter::{HashPermit, PasswordError};
use super::login::throttle::LoginThrottle;
use crate::admission::principal::{Principal, address_of};

/// A dummy password hash for unknown users. Checking passwords against it prevents response times from revealing which
/// users exist.
static DUMMY_HASH: LazyLock<String> = LazyLock::new(|| hash_blocking(b"nobody's password").unwrap_or_default());

/// The credentials in an `authorization` header.
#[derive(Debug, PartialEq, Eq)]
pub enum Credentials {
    /// A user name and password, sent with the HTTP `Basic` scheme (RFC 7617).
    Password { user: String, password: String },
    /// A bearer token (RFC 6750).
    Token(String),
}

impl Credentials {
    /// Parses an `authorization` header. Returns `None` if it is malformed or uses an unsupported scheme.
    pub fn parse(header: &HeaderValue) -> Option<Credentials> {
        let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Credentials::Token(encoded.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let login = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
        let (user, password) = login.split_once(':')?;
        Some(Credentials::Password { user: user.to_owned(), password: password.to_owned() })
    }
}

/// The prefix that marks a stored password as imported from a [`RabbitMqHash`]. The prefix is followed by RabbitMQ's
/// salt, a colon, and the Argon2 hash of RabbitMQ's digest.
const RABBITMQ: &str = "rabbitmq:";

/// A user's new password. Does not implement `Debug`, so that it cannot be logged.
pub enum Secret {
    /// The password in plain text.
    Password(String),
    /// A password hash imported from RabbitMQ.
    RabbitMq(RabbitMqHash),
}

/// A password hash from RabbitMQ. These hashes are easy to crack, so Dwell treats them like plaintext passwords and
/// hashes them before storing them.
pub struct RabbitMqHash {
    salt: [u8; 4],
    digest: [u8; 32],
}

impl RabbitMqHash {
    /// Parses a hash in RabbitMQ's export format. Returns `None` if it is malformed.
    pub fn parse(exported: &str) -> Option<RabbitMqHash> {
        let bytes = BASE64_STANDARD.decode(exported).ok()?;
        let (salt, digest) = bytes.split_first_chunk()?;
        Some(RabbitMqHash { salt: *salt, digest: digest.try_into().ok()? })
    }
}

fn salted(salt: &[u8], password: &str) -> [u8; 32] {
    Sha256::new().chain_update(salt).chain_update(password).finalize().into()
}

/// Hashes a new password with a random salt.
pub async fn hash(secret: Secret) -> Result<String, PasswordError> {
    let permit = HashPermit::wait_for(Principal::Administrator, "", Duration::ZERO).await?;
    permit.work(move || stored(&secret)).await?
}

fn stored(secret: &Secret) -> Result<String, PasswordError> {
    match secret {
        Secret::Password(password) => hash_blocking(password.as_bytes()),
        Secret::RabbitMq(RabbitMqHash { salt, digest }) => {
            Ok(format!("{RABBITMQ}{}:{}", BASE64_STANDARD.encode(salt), hash_blocking(digest)?))
        }
    }
}

fn hash_blocking(password: &[u8]) -> Result<String, PasswordError> {
    let failed = |error: argon2::password_hash::Error| PasswordError::Hash(error.to_string());
    let salt = rand::random::<[u8; 16]>();
    Ok(Argon2::default().hash_password_with_salt(password, &salt).map_err(failed)?.to_string())
}

fn verify_password(stored: &str, password: &str) -> bool {
    let Some((salt, hash)) = stored.strip_prefix(RABBITMQ).and_then(|rest| rest.split_once(':')) else {
        return matches_hash(stored, password.as_bytes());
    };
    BASE64_STANDARD.decode(salt).is_ok_and(|salt| matches_hash(hash, &salted(&salt, password)))
}

fn matches_hash(hash: &str, password: &[u8]) -> bool {
    let hash = PasswordHash::new(hash);
    hash.is_ok_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
}

/// The password verifier.
pub struct Passwords {
    secret: [u8; 32],
    cache: LoginCache,
    throttle: Arc<LoginThrottle>,
}

/// A password that has to be hashed.
struct Attempt {
    key: LoginKey,
    password: String,
    /// The stored hash and the digest of `password`, or `None` if no password is valid for this name.
    account: Option<(String, PasswordDigest)>,
}

impl Passwords {
    /// Creates a verifier that records failures in `throttle`.
    pub fn new(throttle: Arc<LoginThrottle>) -> Arc<Passwords> {
        Arc::new(Passwords { secret: rand::random(), cache: LoginCache::default(), throttle })
    }

    /// Verifies the password of `user`, whose name is `name`. Any outcome other than `true` counts as a failed login.
    ///
    /// If the user does not exist or may not use a password, this takes as long as for a wrong password.
    pub async fn verify(
        self: &Arc<Self>,
        name: &str,
        user: Option<&User>,
        password: String,
        remote: &Remote,
    ) -> Result<bool, PasswordError> {
        let is_user = user.is_some();
        let user = user.filter(|user| !user.record.password_hash.is_empty() && user.allows_method(|it| it.password));
        let digest = user.map(|user| self.digest(user, &password));
        if digest.is_some_and(|digest| remote.verified_password.matches(&digest)) {
            return Ok(true);
        }
        let key = (address_of(Some(remote)), name.to_owned());
        if let Some(digest) = digest.filter(|digest| self.cache.guess(&key, digest)) {
            remote.verified_password.remember(digest);
            return Ok(true);
        }
        let account = user.map(|user| user.record.password_hash.clone()).zip(digest);
        let passwords = self.clone();
        let connection = remote.verified_password.clone();
        // The task outlives a client that gives up, so that a wrong password is counted and a right one is cached.
        let task = tokio::spawn(async move {
            let outcome = passwords.verify_in_turn(Attempt { key: key.clone(), password, account }).await;
            match (&outcome, digest) {
                (Ok(true), Some(digest)) => connection.remember(digest),
                _ => passwords.throttle.record(key.0, &key.1, is_user),
            }
            outcome
        });
        task.await.map_err(|error| PasswordError::Hash(error.to_string()))?
    }

    async fn verify_in_turn(self: &Arc<Self>, attempt: Attempt) -> Result<bool, PasswordError> {
        let Attempt { key, password, account } = attempt;
        let (address, name) = &key;
        let pause = self.throttle.pause(*address, name);
        let permit = HashPermit::wait_for(Principal::Address(*address), name, pause).await?;
        // The permit limits the rate of this comparison, because a miss is followed by the hash and its cooldown.
        if account.as_ref().is_some_and(|(_, digest)| self.cache.contains(&key, digest)) {
            return Ok(true);
        }
        let passwords = self.clone();
        let is_valid = move || {
            let Some((hash, digest)) = account else {
                std::hint::black_box(verify_password(&DUMMY_HASH, &password));
                return false;
            };
            let is_valid = verify_password(&hash, &password);
            // Cache the password before the permit is released, so that the calls behind this one find it.
            if is_valid {
                passwords.cache.insert(key, digest);
            }
            is_valid
        };
        permit.verify(is_valid).await
    }

    /// Computes the password digest that is stored in the login cache. Changing the password or recreating the user
    /// produces a different digest.
    fn digest(&self, user: &User, password: &str) -> PasswordDigest {
        let record = &user.record;
        let mut digest = Sha256::new();
        digest.update(self.secret);
        digest.update(record.created_at_ms.to_be_bytes());
        digest.update(record.passwords.to_be_bytes());
        digest.update((record.name.len() as u64).to_be_bytes());
        digest.update(record.name.as_bytes());
        digest.update(password.as_bytes());
        digest.finalize().into()
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::UserRecord;
    use futures::FutureExt as _;
    use prometheus::IntCounter;

    use super::*;

    #[tokio::test]
    async fn every_guess_counts_and_only_a_verified_connection_is_answered_at_once() {
        const GUESSES: u64 = 1000;
        let password_hash = hash_blocking(b"right").unwrap();
        let user = User { has_lapsed: false, record: UserRecord { password_hash, ..UserRecord::default() } };
        let refused = IntCounter::new("refused", "Failed logins.").unwrap();
        let passwords = Passwords::new(Arc::new(LoginThrottle::new(refused.clone())));
        let connect = |host| Remote { address: Some(([10, 0, 0, host], 1).into()), ..Remote::default() };
        // Abandons the call unless it is answered at once.
        let try_once = |password: &str, remote: &Remote| {
            passwords.verify("ada", Some(&user), password.into(), remote).now_or_never().map(Result::unwrap)
        };
        let established = connect(1);
        let shared = connect(1);
        assert!(passwords.verify("ada", Some(&user), "right".into(), &established).await.unwrap());
        assert_eq!(try_once("right", &shared), Some(true));

        assert!((0..GUESSES).all(|guess| try_once(&guess.to_string(), &shared).is_none()));
        assert_eq!([shared, connect(1), connect(2)].map(|remote| try_once("right", &remote)), [None; 3]);
        assert_eq!(try_once("right", &established), Some(true));

        // Most of the abandoned guesses are refused as too many.
        let counted = async {
            while refused.get() <= GUESSES / 2 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), counted).await.unwrap();
    }

    #[test]
    fn a_hash_is_salted_and_matches_one_password() {
        let one = hash_blocking(b"correct horse").unwrap();
        let other = hash_blocking(b"correct horse").unwrap();
        assert!(one.starts_with("$argon2id$") && one != other && !one.contains("horse"));
        assert!(verify_password(&one, "correct horse") && verify_password(&other, "correct horse"));
        assert!(!verify_password(&one, "correct horse ") && !verify_password("", "") && !verify_password("x", "x"));
    }

    #[test]
    fn a_rabbitmq_hash_verifies_the_password_and_is_not_stored() {
        // This hash was exported by RabbitMQ 3.10.8.
        let exported = "o4Xvf/n7NHAKekVlrqvJ47z/13cHhp0S+H45f8rZYfipPNGk";
        let stored = stored(&Secret::RabbitMq(RabbitMqHash::parse(exported).unwrap())).unwrap();
        assert!(verify_password(&stored, "correct horse") && !verify_password(&stored, "correct horse "));
        assert!(!verify_password(&stored, exported) && !stored.contains(&exported[8..]));
        assert!(["", "AAAA", "no base64"].into_iter().all(|wrong| RabbitMqHash::parse(wrong).is_none()));
    }

    #[test]
    fn a_login_is_read_from_a_basic_header() {
        let of = |text: &str| Credentials::parse(&HeaderValue::from_str(text).unwrap());
        let basic = |login: &str| format!("Basic {}", BASE64_STANDARD.encode(login));
        let login = |user: &str, password: &str| Credentials::Password { user: user.into(), password: password.into() };
        assert_eq!(of(&basic("ada:a:b")), Some(login("ada", "a:b")));
        assert_eq!(of(&basic("ada:").replace("Basic", "basic")), Some(login("ada", "")));
        assert_eq!(of("Bearer abc"), Some(Credentials::Token("abc".into())));
        for wrong in [basic("ada"), "Digest abc".into(), "Basic ???".into(), "Basic".into()] {
            assert_eq!(of(&wrong), None, "{wrong}");
        }
    }
}
