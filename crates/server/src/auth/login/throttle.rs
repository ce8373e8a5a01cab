//! Counts failed logins, delays the attempts that follow them, and summarizes them in the audit log.

use std::collections::{BTreeSet, HashMap};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Weak;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntCounter;
use serde_json::json;
use tokio::time::Instant;

/// The number of failed logins allowed for each address and user name before throttling starts. This allows for typos.
const FREE_ATTEMPTS: u32 = 3;
/// The amount by which the login delay increases after each additional failed attempt.
const PAUSE: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// How long the failure count is kept after the last failed login. This is also the interval between summaries.
const WINDOW: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of addresses, and of (address, user name) pairs, to track.
const TRACKED_MAX: usize = 10_000;
/// The maximum number of users that a summary names.
const USERS_MAX: usize = 32;

/// Recent failed logins, by address and user name.
pub struct LoginThrottle {
    recent: Mutex<Recent>,
    refused: IntCounter,
}

#[derive(Default)]
struct Recent {
    names: HashMap<(IpAddr, String), Failures>,
    summaries: HashMap<IpAddr, Summary>,
}

struct Failures {
    times: u32,
    last_at: Instant,
}

/// The failures of one address since its last audit record.
struct Summary {
    since: Instant,
    times: u64,
    users: BTreeSet<String>,
}

impl Summary {
    fn new() -> Summary {
        Summary { since: Instant::now(), times: 0, users: BTreeSet::new() }
    }

    /// Returns the audit record, and starts the next summary.
    fn take(&mut self, address: IpAddr) -> String {
        let Summary { times, users, .. } = std::mem::replace(self, Summary::new());
        json!({ "event": "login_refused", "from": address, "refused_logins": times, "users": users }).to_string()
    }
}

impl LoginThrottle {
    /// Creates a throttle that also counts failures in `refused`.
    pub fn new(refused: IntCounter) -> LoginThrottle {
        LoginThrottle { recent: Mutex::default(), refused }
    }

    /// Returns the delay before verifying the next password for this user name and address.
    pub fn pause(&self, address: IpAddr, name: &str) -> Duration {
        let times = self.recent.lock().names.get(&(address, name.to_owned())).map_or(0, |failures| failures.times);
        (PAUSE * times.saturating_sub(FREE_ATTEMPTS)).min(PAUSE_MAX)
    }

    /// Records a failed login. `name` is empty if the client sent none.
    ///
    /// Only the names of existing users are logged, because an unknown name may be a password typed into the wrong
    /// field.
    pub fn record(&self, address: IpAddr, name: &str, is_user: bool) {
        self.refused.inc();
        let line = self.recent.lock().record(address, name, is_user);
        line.into_iter().for_each(log);
    }

    /// Logs the pending summaries without waiting for their minute to end.
    pub fn flush(&self) {
        let summaries = std::mem::take(&mut self.recent.lock().summaries);
        for (address, mut summary) in summaries.into_iter().filter(|(_, summary)| summary.times > 0) {
            log(summary.take(address));
        }
    }

    /// Forgets old failures and logs each summary when its minute ends, until the throttle is dropped.
    pub async fn sweep(throttle: Weak<LoginThrottle>) {
        while let Some(lines) = throttle.upgrade().map(|throttle| throttle.recent.lock().sweep()) {
            lines.into_iter().for_each(log);
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }
}

fn log(line: String) {
    tracing::warn!(target: "dwell::audit", parent: None, "{line}");
}

impl Recent {
    /// Returns an audit record if this is the first recent failure of the address.
    fn record(&mut self, address: IpAddr, name: &str, is_user: bool) -> Option<String> {
        let key = (address, name.to_owned());
        if self.names.len() < TRACKED_MAX || self.names.contains_key(&key) {
            let failures = self.names.entry(key).or_insert(Failures { times: 0, last_at: Instant::now() });
            *failures = Failures { times: failures.times.saturating_add(1), last_at: Instant::now() };
        }
        // Addresses beyond the limit share one summary.
        let is_tracked = self.summaries.len() < TRACKED_MAX || self.summaries.contains_key(&address);
        let address = if is_tracked { address } else { Ipv6Addr::UNSPECIFIED.into() };
        let is_first = !self.summaries.contains_key(&address);
        let summary = self.summaries.entry(address).or_insert_with(Summary::new);
        summary.times += 1;
        if is_user && summary.users.len() < USERS_MAX {
            summary.users.insert(name.to_owned());
        }
        is_first.then(|| summary.take(address))
    }

    /// Returns the audit records that are due.
    fn sweep(&mut self) -> Vec<String> {
        self.names.retain(|_, failures| failures.last_at.elapsed() < WINDOW);
        self.summaries.retain(|_, summary| summary.times > 0 || summary.since.elapsed() < WINDOW);
        let due = self.summaries.iter_mut().filter(|(_, it)| it.times > 0 && it.since.elapsed() >= WINDOW);
        due.map(|(address, summary)| summary.take(*address)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_delay_only_that_address_and_user_for_a_minute() {
        let login_throttle = Arc::new(LoginThrottle::new(IntCounter::new("refused", "Failed logins.").unwrap()));
        tokio::spawn(LoginThrottle::sweep(Arc::downgrade(&login_throttle)));
        let pauses: Vec<u64> = (0..10)
            .map(|_| {
                login_throttle.record(ADDRESS, "ada", true);
                login_throttle.pause(ADDRESS, "ada").as_secs()
            })
            .collect();
        assert_eq!(pauses, [0, 0, 0, 1, 2, 3, 4, 5, 5, 5]);
        assert_eq!(login_throttle.pause(ADDRESS, "bob"), Duration::ZERO);
        assert_eq!(login_throttle.pause(IpAddr::from([10, 0, 0, 8]), "ada"), Duration::ZERO);
        tokio::time::sleep(WINDOW + 2 * SWEEP_INTERVAL).await;
        assert_eq!(login_throttle.pause(ADDRESS, "ada"), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_summarized_when_the_minute_ends_without_unknown_names() {
        let mut recent = Recent::default();
        let first = recent.record(ADDRESS, "hunter2", false).unwrap();
        assert_eq!(first, r#"{"event":"login_refused","from":"10.0.0.7","refused_logins":1,"users":[]}"#);
        for (name, is_user) in [("ada", true), ("hunter3", false), ("ada", true)] {
            assert_eq!(recent.record(ADDRESS, name, is_user), None);
        }
        assert!(recent.sweep().is_empty());
        tokio::time::advance(WINDOW).await;
        assert_eq!(
            recent.sweep(),
            [r#"{"event":"login_refused","from":"10.0.0.7","refused_logins":3,"users":["ada"]}"#]
        );
        tokio::time::advance(WINDOW).await;
        assert!(recent.sweep().is_empty() && recent.summaries.is_empty());
    }
}
