//! Helpers that keep logs readable, and reserve warnings for problems that need an operator.

use std::fmt::Display;
use std::time::Duration;

use tokio::time::Instant;

/// How long a problem that can pass by itself must last before it is logged as a warning. An election, a restart or a
/// burst of load is over sooner.
pub const WARNING_DELAY: Duration = Duration::from_secs(30);

/// An ongoing problem, which deserves one warning if it lasts for [`WARNING_DELAY`].
#[derive(Debug)]
pub struct Outage {
    since: Instant,
    has_warned: bool,
}

impl Outage {
    /// Starts an outage now.
    pub fn begin() -> Outage {
        Outage { since: Instant::now(), has_warned: false }
    }

    /// Returns how long the outage has lasted.
    pub fn elapsed(&self) -> Duration {
        self.since.elapsed()
    }

    /// Returns `true` the first time that it is called after [`WARNING_DELAY`].
    pub fn should_warn(&mut self) -> bool {
        self.elapsed() >= WARNING_DELAY && !std::mem::replace(&mut self.has_warned, true)
    }

    /// Returns whether [`Self::should_warn`] has returned `true`.
    pub fn has_warned(&self) -> bool {
        self.has_warned
    }
}

/// Joins `items` with commas.
pub fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_warns_once_when_it_has_lasted() {
        let mut outage = Outage::begin();
        tokio::time::advance(WARNING_DELAY / 2).await;
        assert!(!outage.should_warn());
        assert!(!outage.has_warned());

        tokio::time::advance(WARNING_DELAY / 2).await;
        assert!(outage.should_warn());
        assert!(!outage.should_warn());
        assert!(outage.has_warned());
    }
}
