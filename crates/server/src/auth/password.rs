//! Password hashing and verification.
//!
//! Passwords are hashed with Argon2id, which is deliberately slow so that a stolen hash is hard to crack. Successful
//! verifications are cached for a limited time. The cache key is a digest that only this server process can compute.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use argon2::password_hash::SaltString;
use argon2::{Argon2, PasswordHash, PasswordHasher, PasswordVerifier};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::HeaderValue;
use parking_lot::Mutex;
use prometheus::IntGauge;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::directory::User;
use super::hashing_limiter::{HashPermit, PasswordError};
use crate::admission::principal::Principal;

/// The maximum number of cached logins.
const VERIFIED_MAX: usize = 10_000;
/// The idle time after which a cached login expires.
const UNUSED_MAX: Duration = Duration::from_secs(300);
/// The maximum lifetime of a cached login.
const VERIFIED_FOR: Duration = Duration::from_secs(60 * 60);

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
    let permit = HashPermit::wait_for(Principal::Administrator, Duration::ZERO).await?;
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
    let salt = SaltString::encode_b64(&rand::random::<[u8; 16]>()).map_err(failed)?;
    Ok(Argon2::default().hash_password(password, &salt).map_err(failed)?.to_string())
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

/// A key in the login cache: a password digest and the client that sent the password.
///
/// Including the client prevents a timing attack. With shared entries, a correct guess would hit the cache and return
/// quickly, so an attacker would not have to wait for wrong guesses to be rejected.
type Login = ([u8; 32], Principal);

/// A password verifier with a cache of successful logins. Clones share the cache.
#[derive(Clone)]
pub struct Passwords {
    secret: [u8; 32],
    verified: Arc<Mutex<HashMap<Login, Verified>>>,
    /// The number of cached logins.
    count: IntGauge,
}

/// The times at which a cached login was verified and last used.
struct Verified {
    at: Instant,
    used_at: Instant,
}

impl Verified {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() < VERIFIED_FOR && self.used_at.elapsed() < UNUSED_MAX
    }
}

impl Passwords {
    /// Creates a password verifier that reports its cache size through the `count` gauge.
    pub fn new(count: IntGauge) -> Passwords {
        Passwords { secret: rand::random(), verified: Arc::default(), count }
    }

    /// Verifies a user's password. Unless the login is cached, verification is delayed by `pause`.
    ///
    /// If the user does not exist, this method returns `false`, but takes as long as it would for an existing user.
    pub async fn verify(
        &self,
        user: Option<&User>,
        password: String,
        principal: Principal,
        pause: Duration,
    ) -> Result<bool, PasswordError> {
        let Some(user) = user.filter(|user| !user.record.password_hash.is_empty()) else {
            let permit = HashPermit::wait_for(principal, pause).await?;
            let is_valid = move || {
                std::hint::black_box(verify_password(&DUMMY_HASH, &password));
                false
            };
            return permit.verify(is_valid).await;
        };
        let login = (self.digest(user, &password), principal.clone());
        if self.is_verified(&login) {
            return Ok(true);
        }
        let permit = HashPermit::wait_for(principal, pause).await?;
        // Another call may have verified the same login while this one was waiting.
        if self.is_verified(&login) {
            return Ok(true);
        }
        let (hash, passwords) = (user.record.password_hash.clone(), self.clone());
        permit
            .verify(move || {
                let is_valid = verify_password(&hash, &password);
                // Cache the result inside the task, so that it is not lost if the client times out. A retry then hits
                // the cache.
                if is_valid {
                    passwords.remember(login);
                }
                is_valid
            })
            .await
    }

    /// Computes the password digest that is stored in the login cache. Changing the password or recreating the user
    /// produces a different digest.
    fn digest(&self, user: &User, password: &str) -> [u8; 32] {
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

    fn is_verified(&self, login: &Login) -> bool {
        let mut verified = self.verified.lock();
        let Some(known) = verified.get_mut(login).filter(|known| known.is_fresh()) else { return false };
        known.used_at = Instant::now();
        true
    }

    fn remember(&self, login: Login) {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.retain(|_, known| known.is_fresh());
        }
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        let now = Instant::now();
        verified.insert(login, Verified { at: now, used_at: now });
        self.count.set(i64::try_from(verified.len()).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::UserRecord;
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_verified_password_is_cached_per_address() {
        let password_hash = hash_blocking(b"correct horse").unwrap();
        let user = User { record: UserRecord { password_hash, ..UserRecord::default() } };
        let passwords = Passwords::new(IntGauge::new("verified", "Cached logins.").unwrap());
        let verify = |host, pause| {
            passwords.verify(Some(&user), "correct horse".into(), Principal::Address([10, 0, 0, host].into()), pause)
        };
        assert!(verify(1, Duration::ZERO).await.unwrap());
        assert!(verify(1, VERIFIED_FOR).now_or_never().unwrap().unwrap());
        assert!(verify(2, VERIFIED_FOR).now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_stays_cached_while_in_use_for_up_to_an_hour() {
        let passwords = Passwords::new(IntGauge::new("verified", "Cached logins.").unwrap());
        let login = |host| ([host; 32], Principal::Address([10, 0, 0, host].into()));
        [1, 2].into_iter().for_each(|host| passwords.remember(login(host)));
        for minutes in (4..60).step_by(4) {
            tokio::time::advance(Duration::from_secs(4 * 60)).await;
            assert!(passwords.is_verified(&login(1)), "after {minutes} minutes");
        }
        assert!(!passwords.is_verified(&login(2)));
        tokio::time::advance(Duration::from_secs(4 * 60)).await;
        assert!(!passwords.is_verified(&login(1)));
    }

    #[test]
    fn a_hash_is_salted_and_matches_one_password() {
        let (one, other) = (hash_blocking(b"correct horse").unwrap(), hash_blocking(b"correct horse").unwrap());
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
