//! Failure detection for HTTP/2 connections: a peer is alive as long as bytes arrive from it.
//!
//! The keepalive of HTTP/2 libraries waits for the acknowledgement of a ping. On a slow link, a ping waits behind all
//! buffered data, so that rule closes connections in the middle of a large message.

mod traffic;
mod acks;
mod link;
mod pings;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Interval, MissedTickBehavior};

pub use self::link::Link;
use self::link::LinkUser;
use self::pings::Pings;
use self::traffic::{TICK, Traffic};
use crate::connection::{Connection, Incoming, Transport};

/// The maximum amount of input that is read before the HTTP/2 library asks for it.
const READ_AHEAD_BYTES_MAX: usize = 64 * 1024;
/// How long a client or peer may send nothing. One that is merely busy is never silent, because its HTTP/2 library
/// acknowledges pings. If only its outgoing direction fails, it still hears the server, so its calls hang for this long.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// The ping timeout for the library of a client that uses a [`Link`]. Its pings only prompt the peer to send something.
pub const LIBRARY_PING_TIMEOUT: Duration = Duration::from_secs(3600);

/// An HTTP/2 connection that fails with [`io::ErrorKind::TimedOut`] if the peer is silent for too long.
pub struct KeepAlive {
    inner: Connection,
    side: Side,
    ticks: Interval,
    /// The traffic since the last tick.
    traffic: Traffic,
    silence: Duration,
    read_ahead: VecDeque<u8>,
}

enum Side {
    Client(LinkUser),
    /// A client that measures silence in real time, so that a pause of this process counts too.
    StrictClient {
        timeout: Duration,
        heard_at: Instant,
    },
    Server(Pings),
}

/// A transport whose outgoing connections fail if they fall silent.
#[derive(Debug)]
struct Watched {
    inner: Arc<dyn Transport>,
    rule: Rule,
}

#[derive(Debug, Clone)]
enum Rule {
    Link(Link),
    Strict(Duration),
}

/// Wraps `transport` so that its outgoing connections report to `link`, which closes them if they fall silent.
pub fn watched(transport: Arc<dyn Transport>, link: Link) -> Arc<dyn Transport> {
    Arc::new(Watched { inner: transport, rule: Rule::Link(link) })
}

/// Wraps `transport` so that its outgoing connections read nothing more once they have read nothing for `timeout`, even
/// if this process was paused meanwhile and data is waiting.
pub fn watched_strictly(transport: Arc<dyn Transport>, timeout: Duration) -> Arc<dyn Transport> {
    Arc::new(Watched { inner: transport, rule: Rule::Strict(timeout) })
}

impl Transport for Watched {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        let connecting = self.inner.connect(authority.clone());
        let rule = self.rule.clone();
        Box::pin(async move {
            let connection = connecting.await?;
            Ok(Connection::new(match rule {
                Rule::Link(link) => KeepAlive::client(connection, link, authority),
                Rule::Strict(timeout) => KeepAlive::strict_client(connection, timeout),
            }))
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        self.inner.listen(address)
    }

    fn is_secure(&self) -> bool {
        self.inner.is_secure()
    }
}

impl KeepAlive {
    /// Wraps an accepted connection, and pings the client so that both sides keep hearing from each other.
    ///
    /// The client may be silent for 5 seconds, plus the time that it may need to receive the data up to the next ping.
    pub fn server(connection: Connection) -> KeepAlive {
        KeepAlive::new(connection, Side::Server(Pings::new(SERVER_TIMEOUT)))
    }

    fn client(connection: Connection, link: Link, address: String) -> KeepAlive {
        KeepAlive::new(connection, Side::Client(LinkUser::new(link, address)))
    }

    fn strict_client(connection: Connection, timeout: Duration) -> KeepAlive {
        KeepAlive::new(connection, Side::StrictClient { timeout, heard_at: Instant::now() })
    }

    fn new(inner: Connection, side: Side) -> KeepAlive {
        let mut ticks = tokio::time::interval_at(Instant::now() + TICK, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let traffic = Default::default();
        let silence = Default::default();
        let read_ahead = Default::default();
        KeepAlive { inner, side, ticks, traffic, silence, read_ahead }
    }

    fn read(&mut self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Side::StrictClient { timeout, heard_at } = self.side
            && heard_at.elapsed() >= timeout
        {
            return Poll::Ready(Err(timed_out(timeout)));
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, into))?;
        let bytes = &into.filled()[before..];
        self.traffic.read += bytes.len() as u64;
        match &mut self.side {
            Side::Client(link) => link.received(bytes),
            Side::StrictClient { heard_at, .. } => *heard_at = Instant::now(),
            Side::Server(pings) => pings.received(bytes),
        }
        Poll::Ready(Ok(()))
    }

    /// Runs an operation on the sending side, and keeps watching the peer while it blocks.
    fn send<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(&mut KeepAlive, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let result = operation(self, context);
        while result.is_pending() && self.ticks.poll_tick(context).is_ready() {
            // h2 stops reading while it cannot write the acknowledgement of a ping.
            let mut buffer = vec![0; READ_AHEAD_BYTES_MAX - self.read_ahead.len()];
            let mut buffer = ReadBuf::new(&mut buffer);
            if self.traffic.read == 0 && buffer.remaining() > 0 && self.read(context, &mut buffer)?.is_ready() {
                self.read_ahead.extend(buffer.filled());
            }
            self.tick()?;
        }
        result
    }

    fn write(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Connection>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        self.send(context, |this, context| {
            if let Side::Server(pings) = &mut this.side {
                ready!(pings.poll_pause(&mut this.inner, context))?;
            }
            let bytes = ready!(write(Pin::new(&mut this.inner), context))?;
            this.traffic.written += bytes as u64;
            if let Side::Server(pings) = &mut this.side {
                pings.wrote(bytes);
            }
            Poll::Ready(Ok(bytes))
        })
    }

    fn tick(&mut self) -> io::Result<()> {
        let traffic = std::mem::take(&mut self.traffic);
        self.silence = if traffic.read > 0 { Duration::ZERO } else { self.silence + TICK };
        let is_alive = match &mut self.side {
            Side::Client(link) => link.tick(traffic, self.silence),
            Side::StrictClient { timeout, heard_at } => {
                self.silence = heard_at.elapsed();
                self.silence < *timeout
            }
            Side::Server(pings) => pings.tick(traffic, self.silence),
        };
        if is_alive { Ok(()) } else { Err(timed_out(self.silence)) }
    }
}

fn timed_out(silence: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("nothing was received for {silence:.1?}"))
}

impl AsyncRead for KeepAlive {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if !this.read_ahead.is_empty() {
            let bytes = into.remaining().min(this.read_ahead.len());
            into.put_slice(&this.read_ahead.make_contiguous()[..bytes]);
            this.read_ahead = this.read_ahead.split_off(bytes);
            return Poll::Ready(Ok(()));
        }
        let result = this.read(context, into);
        if result.is_pending() {
            while this.ticks.poll_tick(context).is_ready() {
                this.tick()?;
            }
            if let Side::Server(pings) = &mut this.side {
                let _ = pings.poll_send(&mut this.inner, context)?;
            }
        }
        result
    }
}

impl AsyncWrite for KeepAlive {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, from: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().write(context, |inner, context| inner.poll_write(context, from))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().write(context, |inner, context| inner.poll_write_vectored(context, from))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().send(context, |this, context| {
            if let Side::Server(pings) = &mut this.side {
                pings.resume();
                ready!(pings.poll_send(&mut this.inner, context))?;
            }
            Pin::new(&mut this.inner).poll_flush(context)
        })
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().send(context, |this, context| {
            if let Side::Server(pings) = &mut this.side {
                ready!(pings.poll_pause(&mut this.inner, context))?;
            }
            Pin::new(&mut this.inner).poll_shutdown(context)
        })
    }
}
