//! Remembers the password that a connection has proved, so that its later requests need no login.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// A keyed digest of a user's name and password.
pub type PasswordDigest = [u8; 32];

/// The password that was last verified on a connection. Clones refer to the same cell.
///
/// Anyone who can send requests on the connection can test a guess against it. The first different password therefore
/// disables it for good, because the connection may belong to a proxy.
#[derive(Clone, Default)]
pub struct VerifiedPassword(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    digest: Option<PasswordDigest>,
    is_disabled: bool,
}

impl VerifiedPassword {
    /// Returns whether this password has been verified, and no other has been tried since.
    pub fn matches(&self, digest: &PasswordDigest) -> bool {
        let mut state = self.0.lock();
        let Some(known) = state.digest else { return false };
        state.is_disabled |= known != *digest;
        !state.is_disabled
    }

    /// Records a password that has been verified.
    pub fn remember(&self, digest: PasswordDigest) {
        self.0.lock().digest = Some(digest);
    }

    /// Returns a separate cell with the last verified password, which other requests on the connection cannot disable.
    pub fn fork(&self) -> VerifiedPassword {
        VerifiedPassword(Arc::new(Mutex::new(State { digest: self.0.lock().digest, is_disabled: false })))
    }
}

impl fmt::Debug for VerifiedPassword {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("VerifiedPassword").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_answers_one_guess_and_a_fork_is_unaffected() {
        let connection = VerifiedPassword::default();
        let right = [1; 32];
        assert!(!connection.matches(&right));
        connection.remember(right);
        assert!(connection.matches(&right) && !connection.matches(&[2; 32]));
        connection.remember(right);
        assert!(!connection.matches(&right));
        assert!(connection.fork().matches(&right));
    }
}
