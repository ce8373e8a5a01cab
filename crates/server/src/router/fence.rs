//! Withholds deliveries that were buffered while this process was paused.
//!
//! The messages may have been recalled or leased to another consumer during the pause. A node can be sure that the
//! deliveries are still valid only if it was the leader for the entire pause. Otherwise, it closes the connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use dwell_consensus::group::Group;
use dwell_transport::WritePolicy;
use futures::future::{BoxFuture, FutureExt};
use prometheus::{IntCounter, Registry};

use crate::lifecycle::pause_detector::PauseDetector;

/// A factory that creates a [`Fence`] for each client connection. It holds the state that all fences share.
pub struct Fences {
    group: Group,
    pauses: PauseDetector,
    broken: IntCounter,
    /// Whether this node has ever sent deliveries from a namespace other than `default`.
    has_namespaces: AtomicBool,
}

/// Blocks writes to a client connection after a process pause, until this node confirms that it is still the leader.
pub struct Fence {
    node: Arc<Fences>,
    /// The number of times that the server process had been suspended, as of the last check.
    pauses: u64,
    /// The Raft term at the time of the last write.
    term: u64,
    state: State,
}

enum State {
    Open,
    /// Writes are blocked until this node confirms that it has not lost leadership.
    Confirming(BoxFuture<'static, bool>),
    Closed,
}

impl Fences {
    /// Creates a `Fences` instance and starts watching for process pauses. Must be called within a tokio runtime.
    pub fn new(group: Group, registry: &Registry) -> Result<Fences, prometheus::Error> {
        let help = "Consumer connections closed to prevent stale deliveries after this node's process was paused for \
                    a second or more.";
        let broken = IntCounter::new("dwell_connections_fenced_total", help)?;
        registry.register(Box::new(broken.clone()))?;
        Ok(Fences { group, pauses: PauseDetector::watch(), broken, has_namespaces: AtomicBool::new(false) })
    }

    /// Records that this node now delivers messages from multiple Raft groups. After this call, a process pause always
    /// closes consumer connections, because no single node can confirm the leadership of all groups.
    pub fn mark_multi_group(&self) {
        self.has_namespaces.store(true, Ordering::Release);
    }

    /// Creates a fence for a connection that has not carried any deliveries yet.
    pub fn fence(self: &Arc<Self>) -> Fence {
        Fence { node: self.clone(), pauses: self.pauses.count(), term: self.term(), state: State::Open }
    }

    fn term(&self) -> u64 {
        self.group.leadership.borrow().term
    }

    fn confirm_leadership(&self, term: u64) -> BoxFuture<'static, bool> {
        let mut standing = self.group.leader_lease();
        let may_have_led = self.term() == term && !self.has_namespaces.load(Ordering::Acquire);
        async move { may_have_led && standing.confirm().await.is_ok() }.boxed()
    }
}

impl WritePolicy for Fence {
    fn poll_allow(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.state = match &mut self.state {
                State::Open => {
                    // Read the Raft term first, then the pause count. In the opposite order, a pause between the two
                    // reads could cause a newer term to be recorded as the term from before the pause.
                    let term = self.node.term();
                    let pauses = self.node.pauses.count();
                    if pauses == self.pauses {
                        self.term = term;
                        return Poll::Ready(Ok(()));
                    }
                    self.pauses = pauses;
                    State::Confirming(self.node.confirm_leadership(self.term))
                }
                State::Confirming(confirm_leadership) => {
                    if ready!(confirm_leadership.poll_unpin(context)) {
                        State::Open
                    } else {
                        self.node.broken.inc();
                        State::Closed
                    }
                }
                State::Closed => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
            }
        }
    }
}
