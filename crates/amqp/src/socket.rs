//! A client's socket: its first bytes, and reading and writing with little memory while it is idle.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_transport::Connection as Socket;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::codec::{GREETING, write_heartbeat};
use crate::grace::within_grace;

/// Writings that wait for the socket.
pub const CHUNKS: usize = 8;
/// What is read at a time, in bytes: at first, and of a client that has much to say. As much is put together to be written.
const BYTES_AT_FIRST: usize = 1024;
const BYTES_AT_MOST: usize = 64 * 1024;

/// Reads the client's first bytes. One that speaks another protocol is told which one is spoken here.
pub async fn is_greeted(socket: &mut Socket) -> bool {
    let mut greeting = [0; GREETING.len()];
    if socket.read_exact(&mut greeting).await.is_err() {
        return false;
    }
    // The second form is of version 0-9, which meant the same by it.
    let is_known = greeting == GREETING || greeting == *b"AMQP\x01\x01\x00\x09";
    if !is_known {
        let _ = socket.write_all(&GREETING).await;
        let _ = socket.shutdown().await;
    }
    is_known
}

/// What the client says.
pub struct Reader {
    socket: ReadHalf<Socket>,
    /// What was read, and is not taken yet.
    pub buffer: BytesMut,
    bytes_at_a_time: usize,
}

impl Reader {
    /// Nothing was read so far.
    pub fn new(socket: ReadHalf<Socket>) -> Reader {
        Reader { socket, buffer: BytesMut::new(), bytes_at_a_time: BYTES_AT_FIRST }
    }

    /// Reads some more. False if nothing more will come. Cancel safe.
    pub async fn read(&mut self) -> bool {
        if self.buffer.capacity() - self.buffer.len() < self.bytes_at_a_time / 4 {
            self.buffer.reserve(self.bytes_at_a_time);
        }
        let Ok(bytes @ 1..) = self.socket.read_buf(&mut self.buffer).await else { return false };
        if bytes >= self.bytes_at_a_time / 2 {
            self.bytes_at_a_time = BYTES_AT_MOST.min(2 * self.bytes_at_a_time);
        }
        true
    }
}

/// Writes what there is to be said, and signs of life when there is nothing. A process that is to stop gives up on a client that
/// does not read.
pub async fn write(
    mut socket: WriteHalf<Socket>,
    mut chunks: mpsc::Receiver<Bytes>,
    heartbeat_s: Arc<AtomicU16>,
    stopping: CancellationToken,
) -> io::Result<()> {
    let mut batch = Vec::with_capacity(CHUNKS);
    loop {
        let silence = match heartbeat_s.load(Ordering::Relaxed) {
            0 => Duration::MAX,
            heartbeat_s => Duration::from_secs(heartbeat_s.into()) / 2,
        };
        match timeout(silence, chunks.recv_many(&mut batch, CHUNKS)).await {
            Ok(0) => return socket.shutdown().await,
            Ok(_) => {}
            Err(_) => {
                let mut heartbeat = BytesMut::new();
                write_heartbeat(&mut heartbeat);
                batch.push(heartbeat.freeze());
            }
        }
        // To copy these costs less than a call to the system for each.
        if batch.len() > 1 && batch.iter().map(Bytes::len).sum::<usize>() <= BYTES_AT_MOST {
            let whole = batch.concat().into();
            batch.clear();
            batch.push(whole);
        }
        let writing = pin!(async {
            for chunk in batch.drain(..) {
                socket.write_all(&chunk).await?;
            }
            socket.flush().await
        });
        within_grace(&stopping, writing).await.ok_or(io::ErrorKind::TimedOut)??;
    }
}
