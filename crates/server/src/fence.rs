//! Keeps deliveries in this process that waited in a connection while it stood still.
//!
//! They may be another consumer's by now, or recalled. Only a node that has led all the time knows that they are not: any other one breaks
//! the connection, as its death would have.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use dwell_consensus::group::Group;
use dwell_consensus::standing::Standing;
use dwell_transport::Censor;
use futures::future::{BoxFuture, FutureExt};
use prometheus::{IntCounter, Registry};

use crate::standstill::Standstills;

/// Makes the fences of a node's connections.
pub struct Fences {
    group: Group,
    standstills: Standstills,
    broken: IntCounter,
    /// Deliveries of other groups than the system group have passed this node.
    has_namespaces: AtomicBool,
}

/// That of one connection.
pub struct Fence {
    node: Arc<Fences>,
    /// How many standstills the connection has come through.
    standstills: u64,
    /// As of the last writing.
    term: u64,
    state: State,
}

enum State {
    Open,
    /// Whether this node has led all the time.
    Asking(BoxFuture<'static, bool>),
    Shut,
}

impl Fences {
    /// Must be called on a runtime.
    pub fn new(group: Group, registry: &Registry) -> Result<Fences, prometheus::Error> {
        let help = "Connections of consumers that this node has broken because it stood still";
        let broken = IntCounter::new("dwell_connections_fenced_total", help)?;
        registry.register(Box::new(broken.clone()))?;
        Ok(Fences { group, standstills: Standstills::watch(), broken, has_namespaces: AtomicBool::new(false) })
    }

    /// From now on a connection may carry deliveries of any group. Nobody leads them all, so each standstill breaks it.
    pub fn note_namespace(&self) {
        self.has_namespaces.store(true, Ordering::Release);
    }

    /// For a connection that has carried no deliveries so far.
    pub fn fence(self: &Arc<Self>) -> Fence {
        Fence { node: self.clone(), standstills: self.standstills.count(), term: self.term(), state: State::Open }
    }

    fn term(&self) -> u64 {
        self.group.leadership.borrow().term
    }

    fn leads_still(&self, term: u64) -> BoxFuture<'static, bool> {
        let mut standing = Standing::of(&self.group);
        let may_have_led = self.term() == term && !self.has_namespaces.load(Ordering::Acquire);
        async move { may_have_led && standing.confirm().await.is_ok() }.boxed()
    }
}

impl Censor for Fence {
    fn poll_allow(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.state = match &mut self.state {
                State::Open => {
                    // In this order: a term that began during a standstill must not pass for the one before it.
                    let (term, standstills) = (self.node.term(), self.node.standstills.count());
                    if standstills == self.standstills {
                        self.term = term;
                        return Poll::Ready(Ok(()));
                    }
                    self.standstills = standstills;
                    State::Asking(self.node.leads_still(self.term))
                }
                State::Asking(leads_still) => {
                    if ready!(leads_still.poll_unpin(context)) {
                        State::Open
                    } else {
                        self.node.broken.inc();
                        State::Shut
                    }
                }
                State::Shut => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
            }
        }
    }
}
