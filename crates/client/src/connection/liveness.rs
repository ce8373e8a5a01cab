//! Detects whether a gRPC channel has an open socket. tonic does not report this, and reconnects during the next call.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use dwell_transport::{Connection, Incoming, Transport};
use futures::TryFutureExt as _;
use futures::future::BoxFuture;

/// The transport of one channel.
#[derive(Debug)]
pub(super) struct TrackedTransport {
    inner: Arc<dyn Transport>,
    /// Each open socket holds a weak reference.
    sockets: Arc<()>,
}

impl TrackedTransport {
    pub(super) fn new(inner: Arc<dyn Transport>) -> Arc<TrackedTransport> {
        Arc::new(TrackedTransport { inner, sockets: Arc::new(()) })
    }

    pub(super) fn is_connected(&self) -> bool {
        Arc::weak_count(&self.sockets) > 0
    }
}

impl Transport for TrackedTransport {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        let sockets = self.sockets.clone();
        Box::pin(self.inner.connect(authority).map_ok(move |socket| socket.holding(Arc::downgrade(&sockets))))
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        self.inner.listen(address)
    }

    fn is_secure(&self) -> bool {
        self.inner.is_secure()
    }
}
