//! Socket reads and writes, with small buffers for idle connections.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_transport::Connection as Socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::shutdown::with_grace_period;
use crate::codec::PROTOCOL_HEADER;

/// The timeout for each handshake phase: sending the protocol header, authenticating and opening the connection.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The capacity of a socket's write queue, in chunks.
pub const CHUNKS: usize = 8;
/// The initial size of a socket read.
const BUFFER_BYTES_MIN: usize = 1024;
/// The maximum size of a single socket read or coalesced write. On a busy connection, the read size increases up to
/// this limit.
const BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The protocol that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Amqp091,
    /// AMQP 1.0, with the header that the client sent. Its fifth byte selects plain AMQP, TLS or SASL.
    Amqp1([u8; 8]),
    Unknown,
}

/// Reads the protocol header.
pub(crate) async fn read_protocol_header(socket: &mut Socket) -> Protocol {
    let mut header = [0; PROTOCOL_HEADER.len()];
    match socket.read_exact(&mut header).await.map(|_| header) {
        // Also accept the AMQP 0-9 protocol header, because that version is compatible.
        Ok(PROTOCOL_HEADER | [b'A', b'M', b'Q', b'P', 1, 1, 0, 9]) => Protocol::Amqp091,
        Ok([b'A', b'M', b'Q', b'P', _, 1, 0, 0]) => Protocol::Amqp1(header),
        _ => Protocol::Unknown,
    }
}

/// The buffered read half of a client socket.
pub struct Reader {
    socket: ReadHalf<Socket>,
    /// The bytes that have been read but not yet parsed.
    pub buffer: BytesMut,
    read_bytes: usize,
}

impl Reader {
    /// Creates a reader with an empty buffer.
    pub fn new(socket: ReadHalf<Socket>) -> Reader {
        Reader { socket, buffer: BytesMut::new(), read_bytes: BUFFER_BYTES_MIN }
    }

    /// Discards input until the client disconnects, `limit` elapses or the shutdown grace period ends. Closing a socket
    /// with unread input resets the connection, which fails the client's writes and can destroy its unread replies.
    pub async fn drain(&mut self, limit: Duration, stopping: &CancellationToken) {
        let draining = pin!(timeout(limit, async {
            while self.read().await {
                self.buffer.clear();
            }
        }));
        let _ = with_grace_period(stopping, draining).await;
    }

    /// Reads more data into the buffer. Returns false at the end of the stream or on an error. Cancel safe.
    pub async fn read(&mut self) -> bool {
        if self.buffer.capacity() - self.buffer.len() < self.read_bytes / 4 {
            self.buffer.reserve(self.read_bytes);
        }
        let Ok(bytes @ 1..) = self.socket.read_buf(&mut self.buffer).await else { return false };
        if bytes >= self.read_bytes / 2 {
            self.read_bytes = BUFFER_BYTES_MAX.min(2 * self.read_bytes);
        }
        true
    }
}

/// The frame that is sent while a connection is idle.
#[derive(Debug)]
pub struct Heartbeat {
    frame: &'static [u8],
    timeout_ms: AtomicU32,
}

impl Heartbeat {
    /// Creates a heartbeat that is turned off.
    pub fn new(frame: &'static [u8]) -> Arc<Heartbeat> {
        Arc::new(Heartbeat { frame, timeout_ms: AtomicU32::new(0) })
    }

    /// Sets the time after which the client gives up on a silent server, or 0 for never. It applies from the next write.
    pub fn set_timeout_ms(&self, timeout_ms: u32) {
        self.timeout_ms.store(timeout_ms, Ordering::Relaxed);
    }

    /// Returns the client's timeout, if it has one.
    pub fn timeout(&self) -> Option<Duration> {
        let timeout_ms = self.timeout_ms.load(Ordering::Relaxed);
        (timeout_ms > 0).then(|| Duration::from_millis(timeout_ms.into()))
    }
}

/// Writes `chunks` to the socket, and sends heartbeats while the connection is idle. During shutdown, a write times out
/// if the client is not reading.
pub async fn write(
    mut socket: WriteHalf<Socket>,
    mut chunks: mpsc::Receiver<Bytes>,
    heartbeat: Arc<Heartbeat>,
    written_bytes: Arc<AtomicUsize>,
    stopping: CancellationToken,
) -> io::Result<()> {
    let mut batch = Vec::with_capacity(CHUNKS);
    loop {
        let idle = heartbeat.timeout().map_or(Duration::MAX, |timeout| timeout / 2);
        match timeout(idle, chunks.recv_many(&mut batch, CHUNKS)).await {
            Ok(0) => return socket.shutdown().await,
            Ok(_) => {}
            Err(_) => batch.push(Bytes::from_static(heartbeat.frame)),
        }
        // Merge small chunks, because copying them is cheaper than making one system call per chunk.
        if batch.len() > 1 && batch.iter().map(Bytes::len).sum::<usize>() <= BUFFER_BYTES_MAX {
            let whole = batch.concat().into();
            batch.clear();
            batch.push(whole);
        }
        let writing = pin!(async {
            for mut chunk in batch.drain(..) {
                while !chunk.is_empty() {
                    match socket.write_buf(&mut chunk).await? {
                        0 => return Err(io::ErrorKind::WriteZero.into()),
                        bytes => written_bytes.fetch_add(bytes, Ordering::Relaxed),
                    };
                }
            }
            socket.flush().await
        });
        with_grace_period(&stopping, writing).await.ok_or(io::ErrorKind::TimedOut)??;
    }
}
