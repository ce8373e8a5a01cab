//! Plain TCP.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Connection, ConnectionLimiter, ConnectionSlot, Incoming, Remote, Transport};

/// The pause after a failed `accept`. It avoids a busy loop on persistent errors, such as running out of file
/// descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// The plain TCP transport. Nagle's algorithm is disabled because callers write whole frames.
#[derive(Debug, Clone, Default)]
pub struct Tcp {
    limiter: ConnectionLimiter,
}

impl Tcp {
    /// Creates a TCP transport that uses `limiter` to limit incoming connections.
    pub fn with_limiter(limiter: ConnectionLimiter) -> Tcp {
        Tcp { limiter }
    }

    /// Accepts HTTP/2 connections on a bound listener.
    pub fn incoming(&self, listener: TcpListener) -> Incoming {
        self.connections(listener).map(|connection| Ok(connection.require_preface())).boxed()
    }

    /// Accepts connections without assuming a particular protocol. The caller is responsible for timing out clients
    /// that send no data.
    pub fn connections(&self, listener: TcpListener) -> impl Stream<Item = Connection> + Send + use<> {
        accepted(listener, self.limiter.clone()).map(|(stream, slot)| {
            let remote = Remote { address: stream.peer_addr().ok(), ..Remote::default() };
            Connection::new(stream).with(remote).with_slot(slot)
        })
    }
}

impl Transport for Tcp {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(async move { connect(&authority).await.map(Connection::new) })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        let tcp = self.clone();
        Box::pin(async move { Ok(tcp.incoming(TcpListener::bind(address).await?)) })
    }
}

/// Connects to `authority`, given as `host:port`.
pub(crate) async fn connect(authority: &str) -> io::Result<TcpStream> {
    let stream = crate::resolver::connect(authority).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Returns a stream of accepted connections, each with its permit from the connection limiter.
pub(crate) fn accepted(
    listener: TcpListener,
    limiter: ConnectionLimiter,
) -> impl Stream<Item = (TcpStream, ConnectionSlot)> + Send {
    futures::stream::unfold((listener, limiter), |(listener, limiter)| async {
        Some((accept(&listener, &limiter).await, (listener, limiter)))
    })
}

/// Accepts the next connection, skipping any that are already closed or exceed the connection limit.
async fn accept(listener: &TcpListener, limiter: &ConnectionLimiter) -> (TcpStream, ConnectionSlot) {
    loop {
        match listener.accept().await {
            Ok((stream, remote)) => {
                // `set_nodelay` fails if the peer has already disconnected.
                if stream.set_nodelay(true).is_ok()
                    && let Some(slot) = limiter.try_acquire(remote.ip())
                {
                    limit_unsent(&stream);
                    return (stream, slot);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Limits how much unsent data the kernel buffers for a peer that has stopped reading. By default, each socket can
/// buffer up to 4 MiB, and cgroup v2 charges this memory to the process. The limit does not apply to data in flight, so
/// it does not reduce throughput on high-latency links.
fn limit_unsent(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(128 * 1024) {
        tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
    }
}
