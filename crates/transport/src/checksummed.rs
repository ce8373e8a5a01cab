//! Checksums for plaintext (non-TLS) connections between nodes.
//!
//! TCP's own checksum is weak, and proxies recompute it. This transport verifies every byte before passing it to
//! HTTP/2, so Raft messages, forwarded RPCs and headers are all protected. A mismatch closes the connection, and
//! callers retry as usual.
//!
//! The client first sends [`HELLO`], and the server echoes it. A node never connects without checksums. It does
//! accept plain HTTP/2, so that it can tell a gRPC client which port to use instead.

mod stream;

use std::io::{self, Cursor};
use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, future};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::stream::{ChecksummedStream, OnMismatch};
use crate::{Connection, Incoming, Transport};

/// The greeting that enables checksums. Any other program sends an HTTP/2 client or server preface instead. Both
/// prefaces are longer than the greeting, so reading this many bytes never hangs.
const HELLO: [u8; 8] = *b"DWELLCK1";

/// A transport that wraps another transport and adds checksums to the data. Each connection buffers up to about 800
/// KiB.
#[derive(Clone)]
pub struct Checksummed {
    inner: Arc<dyn Transport>,
    on_mismatch: Arc<dyn Fn() + Send + Sync>,
}

impl Checksummed {
    /// Wraps the `inner` transport, which is responsible for limiting incoming connections and timing out silent
    /// clients. `on_mismatch` is called whenever a connection is closed because of corruption.
    pub fn new(inner: Arc<dyn Transport>, on_mismatch: impl Fn() + Send + Sync + 'static) -> Checksummed {
        Checksummed { inner, on_mismatch: Arc::new(on_mismatch) }
    }

    async fn dial(self, authority: String) -> io::Result<Connection> {
        let mut connection = self.inner.connect(authority.clone()).await?;
        let on_mismatch = self.mismatch_handler(authority.clone());
        connection.write_all(&HELLO).await?;
        if read_hello(&mut connection, &on_mismatch).await? == HELLO {
            return Ok(Connection::new(ChecksummedStream::new(connection, on_mismatch)));
        }
        let message =
            format!("{authority} does not speak this version's peer protocol; check the port and the version");
        Err(io::Error::new(io::ErrorKind::InvalidData, message))
    }

    async fn accept(self, mut connection: Connection) -> io::Result<Connection> {
        let remote = connection.remote().clone();
        let on_mismatch = self.mismatch_handler(remote.address.map(|address| address.to_string()).unwrap_or_default());
        let hello = read_hello(&mut connection, &on_mismatch).await?;
        if hello == HELLO {
            connection.write_all(&HELLO).await?;
            return Ok(Connection::new(ChecksummedStream::new(connection, on_mismatch)).with(remote));
        }
        let (reader, writer) = tokio::io::split(connection);
        Ok(Connection::new(tokio::io::join(Cursor::new(hello).chain(reader), writer)).with(remote))
    }

    fn mismatch_handler(&self, peer: String) -> OnMismatch {
        let on_mismatch = self.on_mismatch.clone();
        Box::new(move || {
            on_mismatch();
            tracing::warn!(peer, "data corrupted in transit; closing the peer connection");
            io::Error::new(io::ErrorKind::InvalidData, format!("checksum mismatch in data from {peer}"))
        })
    }
}

/// Reads the peer's greeting.
///
/// Returns an error if the greeting almost matches `HELLO`, because it was probably corrupted. Accepting it would
/// silently disable checksums.
async fn read_hello(connection: &mut Connection, on_mismatch: &OnMismatch) -> io::Result<[u8; HELLO.len()]> {
    let mut hello = [0; HELLO.len()];
    connection.read_exact(&mut hello).await.map_err(|error| match error.kind() {
        // The leader liveness probe relies on this error kind to detect an exiting process.
        io::ErrorKind::UnexpectedEof => io::ErrorKind::ConnectionReset.into(),
        _ => error,
    })?;
    let matching = hello.iter().zip(HELLO).filter(|(read, expected)| **read == *expected).count();
    if (HELLO.len() / 2..HELLO.len()).contains(&matching) { Err(on_mismatch()) } else { Ok(hello) }
}

impl Transport for Checksummed {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        Box::pin(self.clone().dial(authority))
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        let transport = self.clone();
        Box::pin(async move {
            let handshakes = transport.inner.listen(address).await?.map(move |connection| {
                let transport = transport.clone();
                async move { transport.accept(connection?).await }
            });
            // Run handshakes concurrently so that an idle client cannot delay others. A failed handshake affects only
            // its own connection.
            Ok(handshakes.buffer_unordered(usize::MAX).filter(|accepted| future::ready(accepted.is_ok())).boxed())
        })
    }
}

impl fmt::Debug for Checksummed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Checksummed").field(&self.inner).finish()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::Tcp;

    fn transport() -> Checksummed {
        Checksummed::new(Arc::new(Tcp::default()), || {})
    }

    /// Sends `bytes` from a client, and returns the data that the server reads.
    async fn served(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let client = Connection::new(tokio::io::join(Cursor::new(bytes.to_vec()), tokio::io::sink()));
        let mut read = Vec::new();
        transport().accept(client).await?.read_to_end(&mut read).await?;
        Ok(read)
    }

    #[tokio::test]
    async fn a_plain_client_is_served_unchanged() {
        assert_eq!(served(b"PRI * HTTP/2.0").await.unwrap(), b"PRI * HTTP/2.0");
    }

    #[tokio::test]
    async fn a_corrupt_hello_does_not_disable_checksums() {
        for position in 0..HELLO.len() {
            let mut hello = HELLO;
            hello[position] ^= 1;
            assert_eq!(served(&hello).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        }
    }

    #[tokio::test]
    async fn a_plain_server_is_refused() {
        const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serve = async {
            let mut connection = listener.accept().await.unwrap().0;
            connection.write_all(&SETTINGS).await.unwrap();
            connection
        };
        let (_connection, connected) = tokio::join!(serve, transport().connect(address));
        assert_eq!(connected.err().unwrap().kind(), io::ErrorKind::InvalidData);
    }
}
