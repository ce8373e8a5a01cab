//! Delays or fails writes on a connection.
//!
//! A response cannot be taken back once it is in the HTTP/2 or TLS buffers. It stays there until the peer reads it, so
//! the only way to withhold it is to stop writing to the connection.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::{fmt, io};

use parking_lot::Mutex;

/// A check that runs before every write to a connection.
pub trait WritePolicy: Send {
    /// Checks whether a write may proceed. `Pending` delays the write, and an error fails it. After the first error,
    /// all later calls must also return an error.
    fn poll_allow(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// A shared cell that holds a connection's [`WritePolicy`]. It starts out empty, and all clones refer to the same cell.
#[derive(Clone, Default)]
pub struct WriteGate(Arc<OnceLock<Mutex<Box<dyn WritePolicy>>>>);

impl WriteGate {
    /// Installs a write policy for the lifetime of the connection. Does nothing if a policy is already installed.
    pub fn install<C: WritePolicy + 'static>(&self, policy: impl FnOnce() -> C) {
        self.0.get_or_init(|| Mutex::new(Box::new(policy())));
    }

    /// Polls the policy, if there is one.
    pub fn poll_allow(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.get().map_or(Poll::Ready(Ok(())), |policy| policy.lock().poll_allow(context))
    }
}

impl fmt::Debug for WriteGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("WriteGate").finish_non_exhaustive()
    }
}
