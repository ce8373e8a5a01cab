//! TCP, of the operating system.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Connection, Door, Incoming, Place, Remote, Transport};

/// Pause after a failure to accept, which may be for want of file descriptors and then lasts.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// TCP without Nagle's algorithm: everything is written in whole frames.
#[derive(Debug, Clone, Default)]
pub struct Tcp {
    door: Door,
}

impl Tcp {
    /// What comes in goes through this door.
    pub fn behind(door: Door) -> Tcp {
        Tcp { door }
    }

    /// The HTTP/2 connections that come in on a listener that is bound already.
    pub fn incoming(&self, listener: TcpListener) -> Incoming {
        self.connections(listener).map(|connection| Ok(connection.must_speak())).boxed()
    }

    /// Those of any protocol: whoever serves them is to end what says nothing.
    pub fn connections(&self, listener: TcpListener) -> impl Stream<Item = Connection> + Send + use<> {
        accepted(listener, self.door.clone()).map(|(stream, place)| {
            let remote = Remote { address: stream.peer_addr().ok(), ..Remote::default() };
            Connection::new(stream).with(remote).at(place)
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

/// Connects to host:port.
pub(crate) async fn connect(authority: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(authority).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The connections that come in, with their places.
pub(crate) fn accepted(listener: TcpListener, door: Door) -> impl Stream<Item = (TcpStream, Place)> + Send {
    futures::stream::unfold((listener, door), |(listener, door)| async {
        Some((accept(&listener, &door).await, (listener, door)))
    })
}

/// The next connection that stands and has a place.
async fn accept(listener: &TcpListener, door: &Door) -> (TcpStream, Place) {
    loop {
        match listener.accept().await {
            Ok((stream, remote)) => {
                // Or it is gone before it was looked at.
                if stream.set_nodelay(true).is_ok()
                    && let Some(place) = door.enter(remote.ip())
                {
                    limit_unsent(&stream);
                    return (stream, place);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Limits the data that the kernel queues for a peer that does not read. The default is up to 4 MiB for each socket, which cgroup v2
/// charges to the process. Data in flight is not limited, so links with high latency keep their throughput.
fn limit_unsent(stream: &TcpStream) {
    #[cfg(target_os = "linux")]
    if let Err(error) = socket2::SockRef::from(stream).set_tcp_notsent_lowat(128 * 1024) {
        tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT");
    }
}
