//! How bytes get from client to node and from node to node: TCP, with TLS or without, or what a simulation puts in its place.

mod censor;
mod checksummed;
mod door;
mod seldom;
mod tcp;
mod tls;

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Error};
use tower::service_fn;

pub use censor::{Censor, Censorship};
pub use checksummed::Checksummed;
pub use door::{Door, Place, Refusals, source_of};
pub use seldom::Seldom;
pub use tcp::Tcp;
pub use tls::{HandshakeFailures, KnownHosts, SPEAKS_NO_TLS, Tls, TlsError, TlsFiles, host_of};

/// The largest frame that an end of HTTP/2 is to ask for, in bytes. Each frame is written by a call to the system, and with the
/// protocol's default of 16 KiB those calls are an eighth of what a large message costs. Larger ones than this hold other streams up.
pub const FRAME_BYTES_MAX: u32 = 256 * 1024;

/// What an HTTP/2 client begins with, in bytes (RFC 9113, section 3.4).
const PREFACE_BYTES: usize = 24;
/// How long it may take to do so.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(10);

/// A way to reach others, and to be reached.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Connects to `authority`, which is host:port.
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>>;

    /// Listens on an address. The connections that come in never end.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>>;

    /// True if nobody on the way can read or change what is sent.
    fn is_secure(&self) -> bool {
        false
    }
}

/// The connections that others make.
pub type Incoming = BoxStream<'static, io::Result<Connection>>;

/// Both ends of a stream of bytes.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Who is at the other end of a connection that came in, as far as the transport knows. gRPC services find it among the
/// extensions of a request.
#[derive(Debug, Clone, Default)]
pub struct Remote {
    /// Where it comes from.
    pub address: Option<SocketAddr>,
    /// Whom the certificate names that it showed, and proved to have the key of. Always that of a trusted authority.
    pub certificate: Option<CertificateName>,
    /// Of what is written to it.
    pub censorship: Censorship,
}

/// Whom a certificate names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateName {
    /// Its common name.
    pub name: String,
    /// When it ends. Its connection may go on.
    pub until: SystemTime,
}

/// A connection of any transport.
pub struct Connection {
    stream: Box<dyn Duplex>,
    remote: Remote,
    /// Held for as long as the connection stands.
    _place: Option<Place>,
    greeting: Option<Greeting>,
    /// Resolves when it must not go on.
    end: Option<BoxFuture<'static, ()>>,
}

/// What is still to come of the first words of one who connected, and until when.
struct Greeting {
    bytes: usize,
    until: Pin<Box<Sleep>>,
}

impl Connection {
    /// Hides which transport it is of.
    pub fn new(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Connection {
        Connection { stream: Box::new(stream), remote: Remote::default(), _place: None, greeting: None, end: None }
    }

    /// Says who is at the other end.
    pub fn with(self, remote: Remote) -> Connection {
        Connection { remote, ..self }
    }

    /// Who is at the other end.
    pub fn remote(&self) -> &Remote {
        &self.remote
    }

    /// Takes a place of a port until it ends.
    pub(crate) fn at(self, place: Place) -> Connection {
        Connection { _place: Some(place), ..self }
    }

    /// Reading fails with [`io::ErrorKind::ConnectionAborted`] once this has resolved.
    pub(crate) fn until(self, end: impl Future<Output = ()> + Send + 'static) -> Connection {
        Connection { end: Some(Box::pin(end)), ..self }
    }

    /// Reading fails with [`io::ErrorKind::TimedOut`] unless an HTTP/2 client has begun to speak within some seconds: who does
    /// not leaves the place to others.
    pub(crate) fn must_speak(self) -> Connection {
        let greeting = Greeting { bytes: PREFACE_BYTES, until: Box::pin(tokio::time::sleep(PREFACE_TIMEOUT)) };
        Connection { greeting: Some(greeting), ..self }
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
        if let Some(greeting) = &mut self.greeting {
            if read.is_pending() {
                ready!(greeting.until.as_mut().poll(context));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            greeting.bytes = greeting.bytes.saturating_sub(into.filled().len() - before);
            if greeting.bytes == 0 {
                self.greeting = None;
            }
        }
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.remote.censorship.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_write(context, from)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.remote.censorship.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.remote.censorship.poll_allow(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.remote.censorship.poll_allow(context))?;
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

/// Connects to an endpoint over a transport. The endpoint's own TCP settings do not count.
pub async fn connect(endpoint: &Endpoint, transport: &Arc<dyn Transport>) -> Result<Channel, Error> {
    let transport = transport.clone();
    endpoint.connect_with_connector(service_fn(move |uri| dial(transport.clone(), uri))).await
}

/// The same, when the channel is first used, and again whenever it broke.
pub fn connect_lazily(endpoint: &Endpoint, transport: &Arc<dyn Transport>) -> Channel {
    let transport = transport.clone();
    endpoint.connect_with_connector_lazy(service_fn(move |uri| dial(transport.clone(), uri)))
}

async fn dial(transport: Arc<dyn Transport>, uri: Uri) -> io::Result<TokioIo<Connection>> {
    let authority = uri.authority().map(|authority| authority.as_str().to_owned()).unwrap_or_default();
    transport.connect(authority).await.map(TokioIo::new)
}
