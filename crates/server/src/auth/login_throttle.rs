//! Throttles logins after repeated failures. Failures are logged at most once a minute per client address.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

/// The number of failed logins allowed for each address and user name before throttling starts. This allows for typos.
const FREE_ATTEMPTS: u32 = 3;
/// The amount by which the login delay increases after each additional failed attempt.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the failure count is kept after the last failed login. This is also the minimum interval between
/// log messages about the same address.
const WINDOW: Duration = Duration::from_secs(60);
/// The maximum number of (address, user name) pairs to track.
const NAMES_MAX: usize = 10_000;

/// Recent failed logins, by address and user name.
#[derive(Default)]
pub struct LoginThrottle(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    names: HashMap<(IpAddr, String), Failures>,
    /// The time of the last log line for each address, and the number of failures since then.
    logged: HashMap<IpAddr, (Instant, u64)>,
}

struct Failures {
    times: u32,
    last_at: Instant,
    is_user: bool,
}

impl Failures {
    fn is_recent(&self) -> bool {
        self.last_at.elapsed() < WINDOW
    }
}

impl LoginThrottle {
    /// Returns the delay before verifying the next password for this user name and address.
    pub fn pause(&self, address: IpAddr, name: &str) -> Duration {
        let recent = self.0.lock();
        if recent.names.is_empty() {
            return Duration::ZERO;
        }
        let failures = recent.names.get(&(address, name.to_owned())).filter(|failures| failures.is_recent());
        let times = failures.map_or(0, |failures| failures.times.saturating_sub(FREE_ATTEMPTS));
        (PAUSE * times).min(PAUSE_MAX)
    }

    /// Records a failed login. `name` is empty if the client sent none.
    ///
    /// Only the names of existing users are logged, because an unknown name may be a password typed into the wrong
    /// field.
    pub fn record(&self, address: IpAddr, name: &str, is_user: bool) {
        let line = self.0.lock().record(address, name, is_user);
        if let Some(line) = line {
            tracing::warn!(target: "dwell::audit", "{line}");
        }
    }

    /// Clears the failure count after a successful login.
    pub fn reset(&self, address: IpAddr, name: &str) {
        let mut recent = self.0.lock();
        if !recent.names.is_empty() {
            recent.names.remove(&(address, name.to_owned()));
        }
    }
}

impl Recent {
    fn record(&mut self, address: IpAddr, name: &str, is_user: bool) -> Option<String> {
        if self.names.len() >= NAMES_MAX {
            self.names.retain(|_, failures| failures.is_recent());
            self.logged.retain(|_, (at, _)| at.elapsed() < WINDOW);
        }
        if self.names.len() < NAMES_MAX {
            let new = || Failures { times: 0, last_at: Instant::now(), is_user };
            let failures = self.names.entry((address, name.to_owned())).or_insert_with(new);
            failures.times = if failures.is_recent() { failures.times.saturating_add(1) } else { 1 };
            (failures.last_at, failures.is_user) = (Instant::now(), is_user);
        }
        let times = match self.logged.get_mut(&address) {
            Some((at, since)) if at.elapsed() < WINDOW => {
                *since += 1;
                return None;
            }
            Some((_, since)) => *since + 1,
            None => 1,
        };
        if self.logged.len() < NAMES_MAX {
            self.logged.insert(address, (Instant::now(), 0));
        }
        let from_address = || self.names.iter().filter(|((of, _), failures)| *of == address && failures.is_recent());
        let users: BTreeSet<&str> =
            from_address().filter(|(_, failures)| failures.is_user).map(|((_, name), _)| name.as_str()).collect();
        let line = json!({ "from": address, "refused_logins": times, "names": from_address().count(), "users": users });
        Some(line.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_delay_only_that_address_and_user() {
        let login_throttle = LoginThrottle::default();
        let pauses: Vec<u64> = (0..10)
            .map(|_| {
                login_throttle.record(ADDRESS, "ada", true);
                login_throttle.pause(ADDRESS, "ada").as_secs()
            })
            .collect();
        assert_eq!(pauses, [0, 0, 0, 1, 2, 3, 4, 5, 5, 5]);
        assert_eq!(login_throttle.pause(ADDRESS, "bob"), Duration::ZERO);
        assert_eq!(login_throttle.pause(IpAddr::from([10, 0, 0, 8]), "ada"), Duration::ZERO);
        login_throttle.reset(ADDRESS, "ada");
        assert_eq!(login_throttle.pause(ADDRESS, "ada"), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_logged_once_a_minute_without_unknown_names() {
        let mut recent = Recent::default();
        let first = recent.record(ADDRESS, "ada", true).unwrap();
        assert_eq!(first, r#"{"from":"10.0.0.7","names":1,"refused_logins":1,"users":["ada"]}"#);
        assert_eq!(recent.record(ADDRESS, "hunter2", false), None);
        tokio::time::advance(WINDOW - Duration::from_secs(1)).await;
        assert_eq!(recent.record(ADDRESS, "hunter3", false), None);
        tokio::time::advance(Duration::from_secs(1)).await;
        let next = recent.record(ADDRESS, "", false).unwrap();
        assert_eq!(next, r#"{"from":"10.0.0.7","names":2,"refused_logins":3,"users":[]}"#);
    }
}
