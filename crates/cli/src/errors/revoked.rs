//! The result of a command that revoked leases.

use crate::output::plural;

/// The number of leases that were revoked. This is reported as an error with its own exit status, because scripts rely
/// on a successful recall to mean that no consumer is processing the message.
#[derive(Debug, thiserror::Error)]
#[error("revoked {}; processing may already have started", plural(self.leases, "lease"))]
pub struct Revoked {
    leases: u64,
}

impl Revoked {
    pub const EXIT_STATUS: u8 = 3;

    /// Fails unless `leases` is 0.
    pub fn check(leases: u64) -> anyhow::Result<()> {
        if leases == 0 { Ok(()) } else { Err(Revoked { leases }.into()) }
    }
}
