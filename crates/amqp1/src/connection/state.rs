//! The state of an open connection.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_amqp::common::{Bodies, Login, Owner, Peer, UnackedMemory};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::WaitForCancellationFutureOwned;

use crate::codec::descriptor::DETACH;
use crate::context::Context;
use crate::error::Error;
use crate::link::Link;
use crate::output::Output;
use crate::requests::{Completion, LinkId, Requests};
use crate::session::{Failed, Session};

/// The highest channel on which a session can begin.
pub const CHANNEL_MAX: u16 = 1023;
/// The time without a frame after which a connection is dropped. Clients are asked to send one in half of it.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason that a connection ends.
#[derive(Debug)]
pub(super) enum End {
    /// The client has sent `close`.
    ByClient,
    /// The node is stopping, or has been removed.
    Stopping,
    Failed(Error),
    /// The socket has closed.
    Lost,
}

impl<E: Into<Error>> From<E> for End {
    fn from(error: E) -> End {
        End::Failed(error.into())
    }
}

pub struct Connection {
    pub(super) context: Arc<Context>,
    pub(super) login: Login,
    pub(super) socket: mpsc::Sender<Bytes>,
    pub(super) output: Output,
    pub(super) sessions: BTreeMap<u16, Session>,
    pub(super) last_serial: u64,
    pub(super) requests: Requests,
    /// The requests that have ended and have not been answered yet.
    pub(super) completed: Vec<Completion>,
    /// The links that have failed and have not been detached yet.
    pub(super) failed: Vec<Failed>,
    /// The error of a settled message whose link was gone. `close` is the only frame left that can report it.
    pub(super) unreported: Option<Error>,
    /// The memory for incomplete messages, and whose share of the pool it counts toward.
    pub(super) bodies: Bodies<LinkId>,
    pub(super) owner: Owner,
    pub(super) unacked_memory: UnackedMemory,
    /// The time since which messages have lacked room, and no request has succeeded.
    pub(super) stalled_since: Option<Instant>,
    pub(super) last_read_at: Instant,
    /// The timer for the next check of the timeouts.
    pub(super) check: Pin<Box<Sleep>>,
    pub(super) stopping: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Connection {
    /// Creates the state of a connection whose client accepts frames of `frame_bytes_max`.
    pub fn new(peer: Peer, login: Login, frame_bytes_max: usize, socket: mpsc::Sender<Bytes>) -> Connection {
        let context = Arc::new(Context::new(peer, &login));
        let shared = &context.peer.shared;
        let (namespace, user) = context.owner();
        Connection {
            login,
            socket,
            output: Output::new(frame_bytes_max, context.flow()),
            sessions: BTreeMap::new(),
            last_serial: 0,
            requests: Requests::new(context.clone()),
            completed: Vec::new(),
            failed: Vec::new(),
            unreported: None,
            bodies: shared.bodies.connection(),
            owner: Owner::new((namespace.to_owned(), user.to_owned())),
            unacked_memory: shared.consumer_budget.unacked_memory(namespace, user),
            stalled_since: None,
            last_read_at: Instant::now(),
            check: Box::pin(sleep(IDLE_TIMEOUT)),
            stopping: Box::pin(context.peer.stopping.clone().cancelled_owned()),
            context,
        }
    }

    pub(super) fn links(&self) -> impl Iterator<Item = (LinkId, &Link)> {
        self.sessions.values().flat_map(Session::links)
    }

    /// Returns a link unless it has been detached.
    pub(super) fn link(&mut self, id: LinkId) -> Option<&mut Link> {
        self.sessions.get_mut(&id.channel)?.link(id)
    }

    /// Returns the number of deliveries that the client has not settled.
    pub(super) fn unsettled(&self) -> usize {
        self.sessions.values().map(Session::unsettled).sum()
    }

    /// Counts and logs an error that ends a link or the connection, and names the virtual host in it.
    pub(super) fn report(&self, error: Error) -> Error {
        let Error { condition, failure } = error;
        let peer = &self.context.peer;
        tracing::debug!(client = ?peer.address, condition, reason = failure.reason, "closing an AMQP link or connection");
        peer.shared.metrics.closed(&failure);
        Error { condition, failure: failure.in_vhost(self.login.vhost()) }
    }

    /// Tells the client that the gateway has closed a link.
    pub(super) fn write_detach(&mut self, id: LinkId, error: Error) {
        let error = self.report(error);
        self.output.write(id.channel, DETACH, |fields| error.write(fields.uint(id.handle).boolean(true)));
    }
}
