//! The [`Transport`] interface, and the connections that it produces.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;

use crate::{ConnectionLabels, ConnectionSlot, NodeCertificate, PeerCertificate, VerifiedPassword, WriteGate};

/// The length of the HTTP/2 client connection preface, in bytes (RFC 9113, section 3.4).
pub(crate) const PREFACE_BYTES: usize = 24;
/// The time allowed for a client to send the HTTP/2 connection preface.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A mechanism for opening and accepting connections.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Connects to `authority`, given as `host:port`.
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>>;

    /// Listens on `address`. The returned stream never ends.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>>;

    /// Returns true if the transport protects against eavesdropping and tampering.
    fn is_secure(&self) -> bool {
        false
    }
}

/// A stream of accepted connections.
pub type Incoming = BoxStream<'static, io::Result<Connection>>;

/// A bidirectional byte stream.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Information about the peer of an accepted connection. gRPC services read it from the request extensions.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    /// The peer's address, if known.
    pub address: Option<SocketAddr>,
    /// The identity in the peer's client certificate. Set only if the certificate is from a CA for clients.
    pub certificate: Option<CertificateName>,
    /// The peer's client certificate, if it is from the nodes' CA and the listener recognizes nodes.
    pub node_certificate: Option<NodeCertificate>,
    /// The peer's certificate, if the listener distinguishes [known hosts](crate::Tls::with_known_hosts).
    pub peer_certificate: Option<PeerCertificate>,
    /// The password that the peer has proved on this connection.
    pub verified_password: VerifiedPassword,
    /// The ID of the console session whose cookie the peer sent with this request. Only the HTTP API sets it.
    pub session_id: Option<String>,
    /// A handle for delaying or failing writes to the peer.
    pub write_gate: WriteGate,
    /// The names under which the connection is listed.
    pub labels: ConnectionLabels,
}

impl Remote {
    /// Returns true if the peer's certificate matches none of the listener's
    /// [known hosts](crate::Tls::with_known_hosts). The result follows changes to the cluster's membership.
    pub fn is_unknown_peer(&self) -> bool {
        self.peer_certificate.as_ref().is_some_and(|certificate| !certificate.is_trusted())
    }
}

/// The identity in a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateName {
    /// The subject's common name.
    pub name: String,
    /// The certificate's expiry time. The connection may outlive it.
    pub until: SystemTime,
}

/// A connection over any transport.
pub struct Connection {
    stream: Box<dyn Duplex>,
    remote: Remote,
    /// Values that are held until the connection closes, such as the permit from the connection limiter.
    guards: Vec<Box<dyn Send>>,
    preface: Option<PendingPreface>,
    /// A future that resolves when the connection must be aborted.
    end: Option<BoxFuture<'static, ()>>,
}

/// The number of bytes of the client's HTTP/2 preface that have yet to arrive, and the deadline for receiving them.
struct PendingPreface {
    bytes: usize,
    until: Pin<Box<Sleep>>,
}

impl Connection {
    /// Wraps a transport-specific stream.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Connection {
        Connection { stream: Box::new(stream), remote: Remote::default(), guards: Vec::new(), preface: None, end: None }
    }

    /// Sets the peer information.
    pub fn with(self, remote: Remote) -> Connection {
        Connection { remote, ..self }
    }

    /// Returns the peer information.
    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// Attaches a permit from the connection limiter. The permit is released when the connection is dropped.
    pub(crate) fn with_slot(self, slot: ConnectionSlot) -> Connection {
        self.holding(slot)
    }

    /// Keeps `guard` alive until the connection is dropped.
    pub fn holding(mut self, guard: impl Send + 'static) -> Connection {
        self.guards.push(Box::new(guard));
        self
    }

    /// Makes reading fail with [`io::ErrorKind::ConnectionAborted`] when `end` resolves.
    pub(crate) fn until(self, end: impl Future<Output = ()> + Send + 'static) -> Connection {
        Connection { end: Some(Box::pin(end)), ..self }
    }

    /// Makes reads fail with [`io::ErrorKind::TimedOut`] unless the HTTP/2 preface arrives in time.
    pub(crate) fn require_preface(self) -> Connection {
        let preface = PendingPreface { bytes: PREFACE_BYTES, until: Box::pin(tokio::time::sleep(PREFACE_TIMEOUT)) };
        Connection { preface: Some(preface), ..self }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(end) = &mut self.end
            && end.as_mut().poll(context).is_ready()
        {
            self.end = None;
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let before = into.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, into);
        if let Some(preface) = &mut self.preface {
            if read.is_pending() {
                ready!(preface.until.as_mut().poll(context));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            preface.bytes = preface.bytes.saturating_sub(into.filled().len() - before);
            if preface.bytes == 0 {
                self.preface = None;
            }
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.remote.write_gate.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_write(context, from)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.remote.write_gate.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.remote.write_gate.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.remote.write_gate.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_write_vectored(context, from)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for Connection {
    type ConnectInfo = Remote;

    fn connect_info(&self) -> Remote {
        self.remote.clone()
    }
}
