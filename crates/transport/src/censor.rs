//! The last word on what leaves by a connection.
//!
//! What a service has answered waits in the buffers of HTTP/2 and TLS for as long as the other side does not read, and cannot be taken out
//! of them. If it must not arrive any more, all that can be done is to write nothing further.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::{fmt, io};

use parking_lot::Mutex;

/// Is asked before anything is written.
pub trait Censor: Send {
    /// Pending holds the writing back. An error is that of the writing, and has to be given from then on.
    fn poll_allow(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>>;
}

/// A connection's place for a [`Censor`], which is empty at first. Clones are the same place.
#[derive(Clone, Default)]
pub struct Censorship(Arc<OnceLock<Mutex<Box<dyn Censor>>>>);

impl Censorship {
    /// For the rest of the connection, unless it has one already.
    pub fn appoint<C: Censor + 'static>(&self, censor: impl FnOnce() -> C) {
        self.0.get_or_init(|| Mutex::new(Box::new(censor())));
    }

    /// Asks the censor, if there is one.
    pub fn poll_allow(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.get().map_or(Poll::Ready(Ok(())), |censor| censor.lock().poll_allow(context))
    }
}

impl fmt::Debug for Censorship {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Censorship").finish_non_exhaustive()
    }
}
