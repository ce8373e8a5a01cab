//! Passwords: hashed by argon2id, which is slow so that a stolen hash is of little use. What was verified is remembered
//! for a while, by a digest that only this process can make.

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
use super::turns::{Turn, WAITING_MAX};
use crate::asker::Asker;

/// Logins that are remembered.
const VERIFIED_MAX: usize = 10_000;
/// For how long after they were last used.
const UNUSED_MAX: Duration = Duration::from_secs(300);
/// For how long at most.
const VERIFIED_FOR: Duration = Duration::from_secs(60 * 60);

/// Verified in place of the hash of a user that does not exist, so that nobody learns by the clock who does.
static NOBODY: LazyLock<String> = LazyLock::new(|| hash_now(b"nobody's password").unwrap_or_default());

/// A password could not be dealt with.
#[derive(Debug, thiserror::Error)]
pub enum PasswordError {
    /// It may be tried again.
    #[error(
        "too many passwords are being verified: {WAITING_MAX} may wait, and of one address no more than are left for others"
    )]
    Busy,
    /// Argon2 failed, or ended.
    #[error("the password could not be hashed: {0}")]
    Hash(String),
}

/// What the metadata `authorization` says.
#[derive(Debug, PartialEq, Eq)]
pub enum Proof {
    /// `Basic`, as in HTTP (RFC 7617).
    Password { user: String, password: String },
    /// `Bearer` (RFC 6750).
    Token(String),
}

impl Proof {
    /// `None` if it is no such thing.
    pub fn of(header: &HeaderValue) -> Option<Proof> {
        let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Proof::Token(encoded.trim().to_owned()));
        }
        if !scheme.eq_ignore_ascii_case("basic") {
            return None;
        }
        let login = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
        let (user, password) = login.split_once(':')?;
        Some(Proof::Password { user: user.to_owned(), password: password.to_owned() })
    }
}

/// Before what is stored of a password that is known by a [`RabbitMqHash`]: its salt and a colon follow, and the hash of its digest.
const RABBITMQ: &str = "rabbitmq:";

/// By what the password is known that a user is to have. Without `Debug`, so that it is not logged.
pub enum Secret {
    /// Itself.
    Password(String),
    /// What another broker kept of it.
    RabbitMq(RabbitMqHash),
}

/// What RabbitMQ keeps of a password. Soon guessed by whoever has it, so that it is stored as a password is: hashed.
pub struct RabbitMqHash {
    salt: [u8; 4],
    digest: [u8; 32],
}

impl RabbitMqHash {
    /// As RabbitMQ exports it. `None` if it is no such thing.
    pub fn parse(exported: &str) -> Option<RabbitMqHash> {
        let bytes = BASE64_STANDARD.decode(exported).ok()?;
        let (salt, digest) = bytes.split_first_chunk()?;
        Some(RabbitMqHash { salt: *salt, digest: digest.try_into().ok()? })
    }
}

fn salted(salt: &[u8], password: &str) -> [u8; 32] {
    Sha256::new().chain_update(salt).chain_update(password).finalize().into()
}

/// Hashes the password that a user is to have, with a salt drawn by lot.
pub async fn hash(secret: Secret) -> Result<String, PasswordError> {
    let turn = Turn::wait_for(Asker::Administrator, Duration::ZERO).await?;
    turn.work(move || stored(&secret)).await?
}

fn stored(secret: &Secret) -> Result<String, PasswordError> {
    match secret {
        Secret::Password(password) => hash_now(password.as_bytes()),
        Secret::RabbitMq(RabbitMqHash { salt, digest }) => {
            Ok(format!("{RABBITMQ}{}:{}", BASE64_STANDARD.encode(salt), hash_now(digest)?))
        }
    }
}

fn hash_now(password: &[u8]) -> Result<String, PasswordError> {
    let failed = |error: argon2::password_hash::Error| PasswordError::Hash(error.to_string());
    let salt = SaltString::encode_b64(&rand::random::<[u8; 16]>()).map_err(failed)?;
    Ok(Argon2::default().hash_password(password, &salt).map_err(failed)?.to_string())
}

fn is_password_of(stored: &str, password: &str) -> bool {
    let Some((salt, hash)) = stored.strip_prefix(RABBITMQ).and_then(|rest| rest.split_once(':')) else {
        return is_hashed(stored, password.as_bytes());
    };
    BASE64_STANDARD.decode(salt).is_ok_and(|salt| is_hashed(hash, &salted(&salt, password)))
}

fn is_hashed(hash: &str, password: &[u8]) -> bool {
    let hash = PasswordHash::new(hash);
    hash.is_ok_and(|hash| Argon2::default().verify_password(password, &hash).is_ok())
}

/// A password's digest, and who has shown it. It is remembered for nobody else: a guesser would tell the right one by its quick answer,
/// and wait for none of the wrong ones.
type Login = ([u8; 32], Asker);

/// The logins that were verified. Clones are the same.
#[derive(Clone)]
pub struct Passwords {
    secret: [u8; 32],
    verified: Arc<Mutex<HashMap<Login, Verified>>>,
    /// How many.
    count: IntGauge,
}

/// When a login was verified, and when it was used last.
struct Verified {
    at: Instant,
    used_at: Instant,
}

impl Verified {
    fn holds(&self) -> bool {
        self.at.elapsed() < VERIFIED_FOR && self.used_at.elapsed() < UNUSED_MAX
    }
}

impl Passwords {
    /// Tells how many logins it remembers by the gauge.
    pub fn new(count: IntGauge) -> Passwords {
        Passwords { secret: rand::random(), verified: Arc::default(), count }
    }

    /// True if it is the user's password. A user that does not exist has none, and takes as long. Whoever asks waits for `pause`,
    /// unless he was verified lately.
    pub async fn verify(
        &self,
        user: Option<&User>,
        password: String,
        asker: Asker,
        pause: Duration,
    ) -> Result<bool, PasswordError> {
        let Some(user) = user.filter(|user| !user.record.password_hash.is_empty()) else {
            let turn = Turn::wait_for(asker, pause).await?;
            let is_right = move || {
                std::hint::black_box(is_password_of(&NOBODY, &password));
                false
            };
            return turn.verify(is_right).await;
        };
        let login = (self.digest(user, &password), asker.clone());
        if self.is_verified(&login) {
            return Ok(true);
        }
        let turn = Turn::wait_for(asker, pause).await?;
        // Another call of the same user may have been before this one.
        if self.is_verified(&login) {
            return Ok(true);
        }
        let (hash, passwords) = (user.record.password_hash.clone(), self.clone());
        turn.verify(move || {
            let is_right = is_password_of(&hash, &password);
            // Here, so that the work is not in vain for a caller who has given up, and calls again.
            if is_right {
                passwords.remember(login);
            }
            is_right
        })
        .await
    }

    /// Of this password of this user, as it is now: another password, or another user of that name, has another digest.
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
        let Some(known) = verified.get_mut(login).filter(|known| known.holds()) else { return false };
        known.used_at = Instant::now();
        true
    }

    fn remember(&self, login: Login) {
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.retain(|_, known| known.holds());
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
    async fn a_password_is_answered_at_once_only_at_an_address_that_has_shown_it() {
        let password_hash = hash_now(b"correct horse").unwrap();
        let user = User { record: UserRecord { password_hash, ..UserRecord::default() } };
        let passwords = Passwords::new(IntGauge::new("verified", "How many").unwrap());
        let verify = |host, pause| {
            passwords.verify(Some(&user), "correct horse".into(), Asker::Address([10, 0, 0, host].into()), pause)
        };
        assert!(verify(1, Duration::ZERO).await.unwrap());
        assert!(verify(1, VERIFIED_FOR).now_or_never().unwrap().unwrap());
        assert!(verify(2, VERIFIED_FOR).now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_stays_remembered_while_it_is_used_and_for_an_hour_at_most() {
        let passwords = Passwords::new(IntGauge::new("verified", "How many").unwrap());
        let login = |host| ([host; 32], Asker::Address([10, 0, 0, host].into()));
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
    fn a_hash_is_of_one_password_and_says_nothing_of_it() {
        let (one, other) = (hash_now(b"correct horse").unwrap(), hash_now(b"correct horse").unwrap());
        assert!(one.starts_with("$argon2id$") && one != other && !one.contains("horse"));
        assert!(is_password_of(&one, "correct horse") && is_password_of(&other, "correct horse"));
        assert!(!is_password_of(&one, "correct horse ") && !is_password_of("", "") && !is_password_of("x", "x"));
    }

    #[test]
    fn a_password_of_rabbitmq_is_known_and_what_that_kept_of_it_is_not() {
        // As RabbitMQ 3.10.8 exports it.
        let exported = "o4Xvf/n7NHAKekVlrqvJ47z/13cHhp0S+H45f8rZYfipPNGk";
        let stored = stored(&Secret::RabbitMq(RabbitMqHash::parse(exported).unwrap())).unwrap();
        assert!(is_password_of(&stored, "correct horse") && !is_password_of(&stored, "correct horse "));
        assert!(!is_password_of(&stored, exported) && !stored.contains(&exported[8..]));
        assert!(["", "AAAA", "no base64"].into_iter().all(|wrong| RabbitMqHash::parse(wrong).is_none()));
    }

    #[test]
    fn a_login_is_read_from_a_basic_header() {
        let of = |text: &str| Proof::of(&HeaderValue::from_str(text).unwrap());
        let basic = |login: &str| format!("Basic {}", BASE64_STANDARD.encode(login));
        let login = |user: &str, password: &str| Proof::Password { user: user.into(), password: password.into() };
        assert_eq!(of(&basic("ada:a:b")), Some(login("ada", "a:b")));
        assert_eq!(of(&basic("ada:").replace("Basic", "basic")), Some(login("ada", "")));
        assert_eq!(of("Bearer abc"), Some(Proof::Token("abc".into())));
        for wrong in [basic("ada"), "Digest abc".into(), "Basic ???".into(), "Basic".into()] {
            assert_eq!(of(&wrong), None, "{wrong}");
        }
    }
}
