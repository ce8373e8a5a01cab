//! The result of a command that changed messages which a handler has or may have received.

use std::fmt;

use crate::output::plural;

/// The number of such messages, by outcome. This is reported as an error with its own exit status, because scripts rely
/// on a successful recall to mean that the job never ran.
#[derive(Debug, Default, PartialEq, thiserror::Error)]
pub struct Received {
    pub revoked: u64,
    pub retries_cancelled: u64,
    pub failed: u64,
}

impl Received {
    pub const EXIT_STATUS: u8 = 3;

    /// Fails unless all counts are 0.
    pub fn check(self) -> anyhow::Result<()> {
        if self == Received::default() { Ok(()) } else { Err(self.into()) }
    }

    /// Lists the counts that are not 0, as in "1 revoked, 2 failed".
    pub fn counts(&self) -> String {
        let counts = [(self.revoked, "revoked"), (self.retries_cancelled, "awaiting a retry"), (self.failed, "failed")];
        let counted = counts.into_iter().filter(|(count, _)| *count > 0);
        counted.map(|(count, outcome)| format!("{count} {outcome}")).collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Received {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages = plural(self.revoked + self.retries_cancelled + self.failed, "message");
        write!(formatter, "a handler has or may have received {messages} ({})", self.counts())
    }
}
