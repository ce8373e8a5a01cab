//! The cache of verified passwords, which spares a client's new connections the slow hash.
//!
//! A lookup is a guess that costs nothing, so an entry serves only the address that verified it, and stops answering
//! after a few wrong passwords.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use dwell_transport::PasswordDigest;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The maximum number of cached logins.
const ENTRIES_MAX: usize = 10_000;
/// The idle time after which a cached login expires.
const UNUSED_MAX: Duration = Duration::from_secs(300);
/// The maximum lifetime of a cached login.
const LIFETIME: Duration = Duration::from_secs(60 * 60);
/// The number of different wrong passwords that an entry is compared with in each [`GUESS_INTERVAL`].
const GUESSES_MAX: usize = 5;
const GUESS_INTERVAL: Duration = Duration::from_secs(60);

/// A source address and a user name.
pub type LoginKey = (IpAddr, String);

/// The passwords that were verified recently.
#[derive(Default)]
pub struct LoginCache {
    entries: Mutex<HashMap<LoginKey, Entry>>,
}

struct Entry {
    digest: PasswordDigest,
    verified_at: Instant,
    used_at: Instant,
    /// The wrong passwords of the current interval. Repeating one reveals nothing, so a client with an outdated
    /// password does not slow the others at its address.
    guesses: Vec<PasswordDigest>,
    first_guess_at: Instant,
}

impl Entry {
    fn is_fresh(&self) -> bool {
        self.verified_at.elapsed() < LIFETIME && self.used_at.elapsed() < UNUSED_MAX
    }

    fn matches(&mut self, digest: &PasswordDigest) -> bool {
        let matches = self.digest == *digest && self.is_fresh();
        if matches {
            self.used_at = Instant::now();
        }
        matches
    }
}

impl LoginCache {
    /// Returns whether the password is cached. After too many wrong passwords, returns `false` without comparing.
    pub fn guess(&self, key: &LoginKey, digest: &PasswordDigest) -> bool {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(key) else { return false };
        if entry.guesses.is_empty() || entry.first_guess_at.elapsed() >= GUESS_INTERVAL {
            entry.guesses.clear();
            entry.first_guess_at = Instant::now();
        }
        if entry.guesses.len() >= GUESSES_MAX {
            return false;
        }
        if entry.digest != *digest && !entry.guesses.contains(digest) {
            entry.guesses.push(*digest);
        }
        entry.matches(digest)
    }

    /// Returns whether the password is cached, however many wrong ones came before. The caller must limit the rate.
    pub fn contains(&self, key: &LoginKey, digest: &PasswordDigest) -> bool {
        self.entries.lock().get_mut(key).is_some_and(|entry| entry.matches(digest))
    }

    /// Adds a verified password. Wrong ones stay counted, so that a user's logins give an attacker no further guesses.
    pub fn insert(&self, key: LoginKey, digest: PasswordDigest) {
        let mut entries = self.entries.lock();
        let now = Instant::now();
        let (guesses, first_guess_at) =
            entries.remove(&key).map_or((Vec::new(), now), |entry| (entry.guesses, entry.first_guess_at));
        if entries.len() >= ENTRIES_MAX {
            entries.retain(|_, entry| entry.is_fresh());
        }
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, Entry { digest, verified_at: now, used_at: now, guesses, first_guess_at });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: PasswordDigest = [255; 32];

    fn key(host: u8) -> LoginKey {
        ([10, 0, 0, host].into(), "ada".into())
    }

    fn cache() -> LoginCache {
        let cache = LoginCache::default();
        [1, 2].into_iter().for_each(|host| cache.insert(key(host), RIGHT));
        cache
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_stays_cached_while_in_use_for_up_to_an_hour() {
        let cache = cache();
        for minutes in (4..60).step_by(4) {
            tokio::time::advance(Duration::from_secs(4 * 60)).await;
            assert!(cache.guess(&key(1), &RIGHT), "after {minutes} minutes");
        }
        assert!(!cache.guess(&key(2), &RIGHT));
        tokio::time::advance(Duration::from_secs(4 * 60)).await;
        assert!(!cache.guess(&key(1), &RIGHT));
    }

    #[tokio::test(start_paused = true)]
    async fn an_entry_answers_few_guesses_even_while_its_user_logs_in() {
        let cache = cache();
        for guess in 0..GUESSES_MAX as u8 {
            assert!(cache.guess(&key(1), &RIGHT));
            assert!((0..10).all(|_| !cache.guess(&key(1), &[guess; 32])));
            cache.insert(key(1), RIGHT);
        }
        assert!(!cache.guess(&key(1), &RIGHT));
        assert!(cache.contains(&key(1), &RIGHT) && cache.guess(&key(2), &RIGHT));
        tokio::time::advance(GUESS_INTERVAL).await;
        assert!(cache.guess(&key(1), &RIGHT));
    }
}
