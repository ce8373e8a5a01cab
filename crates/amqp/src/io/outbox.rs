//! The output buffer of a channel.

use bytes::{Bytes, BytesMut};
use dwell_pools::{Flow, Reservation, TransferError, Transferred};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::transfer::Frames;
use crate::codec::{Properties, Reply, write_content};

/// The output buffer limit. When it is reached, the channel pauses deliveries until the client catches up.
const BUFFER_BYTES_MAX: usize = 128 * 1024;
/// The maximum size of a buffer that is kept for reuse. Larger buffers are freed, so that idle channels use little
/// memory.
const REUSED_BYTES_MAX: usize = 8 * 1024;

/// The result of [`Outbox::start_transfer`].
pub type TransferResult = Result<Transferred, TransferError<dwell_client::Error>>;

/// The error returned when the socket has closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disconnected;

/// A buffer for a channel's outgoing frames, which are sent to the socket as a single chunk.
#[derive(Debug)]
pub struct Outbox {
    channel: u16,
    frame_bytes_max: usize,
    written: BytesMut,
    /// The size of the last chunk sent, which predicts the size of the next one.
    last_chunk_bytes: usize,
    /// The memory reserved for the deliveries in the `written` buffer.
    reservation: Reservation,
    /// The background task, if any, that is writing a message directly to the socket. That message bypasses the
    /// `written` buffer and is sent ahead of the buffer's contents.
    transfer: JoinSet<TransferResult>,
    socket: mpsc::Sender<Bytes>,
}

impl Outbox {
    /// Creates an empty outbox for `channel`.
    pub fn new(channel: u16, frame_bytes_max: u32, socket: mpsc::Sender<Bytes>) -> Outbox {
        let written = Default::default();
        let reservation = Default::default();
        let transfer = Default::default();
        Outbox {
            channel,
            frame_bytes_max: frame_bytes_max as usize,
            written,
            last_chunk_bytes: 0,
            reservation,
            transfer,
            socket,
        }
    }

    /// Buffers a method frame.
    pub fn write(&mut self, reply: &Reply) {
        reply.write(&mut self.written, self.channel);
    }

    /// Buffers the content header and body frames of a message.
    pub fn write_content(&mut self, properties: &Properties, body: &[u8]) {
        // Allocate once, instead of copying the buffer each time it grows.
        self.written.reserve(self.last_chunk_bytes.saturating_sub(self.written.len()));
        write_content(&mut self.written, self.channel, properties, body, self.frame_bytes_max);
    }

    /// Returns true if there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.transfer.is_empty()
    }

    /// Returns true if further deliveries must wait until the pending output has been sent.
    pub fn is_full(&self) -> bool {
        self.written.len() >= BUFFER_BYTES_MAX || !self.transfer.is_empty()
    }

    /// Sends the buffered frames, waiting if the socket's write queue is full. Cancel safe.
    pub async fn flush(&mut self) -> Result<(), Disconnected> {
        if self.written.is_empty() {
            return Ok(());
        }
        let capacity = self.socket.clone().reserve_owned().await.map_err(|_| Disconnected)?;
        capacity.send(self.take());
        Ok(())
    }

    /// If a background task is sending a message, waits for the task and returns its result. Otherwise, flushes the
    /// buffer. This method is cancel safe.
    pub async fn advance(&mut self) -> Result<Option<TransferResult>, Disconnected> {
        match self.transferred().await {
            None => self.flush().await.map(|()| None),
            result => Ok(result),
        }
    }

    /// Returns the channel number and the maximum frame size.
    pub fn framing(&self) -> (u16, usize) {
        (self.channel, self.frame_bytes_max)
    }

    /// Reserves `bytes` of additional memory, which is released once the output is written to the socket. Returns false
    /// if the memory is not available.
    pub fn try_reserve(&mut self, flow: &Flow, bytes: usize) -> bool {
        flow.try_grow(&mut self.reservation, self.written.len() + bytes)
    }

    /// Spawns a task that sends the buffered output followed by `frames`, so that the channel can keep processing
    /// commands. Do not flush the outbox until that task has finished.
    pub fn start_transfer(&mut self, flow: Flow, bytes: usize, frames: Frames) {
        let pending = (!self.written.is_empty()).then(|| self.take());
        let socket = self.socket.clone();
        self.transfer.spawn(async move {
            if let Some(pending) = pending {
                socket.send(pending).await.map_err(|_| TransferError::Closed)?;
            }
            flow.transfer(flow.clone().admit(bytes).await, frames, &socket).await
        });
    }

    /// Waits for the background task to finish sending its message. Returns `None` if no message is being sent. This
    /// method is cancel safe.
    pub async fn transferred(&mut self) -> Option<TransferResult> {
        Some(self.transfer.join_next().await?.unwrap_or(Err(TransferError::Closed)))
    }

    /// Aborts the background task that is sending a message. The abort is reported as a client disconnect.
    pub fn abort_transfer(&mut self) {
        self.transfer.abort_all();
    }

    /// Drops the output that has not been sent.
    pub fn discard(&mut self) {
        self.take();
    }

    fn take(&mut self) -> Bytes {
        self.last_chunk_bytes = self.written.len().min(BUFFER_BYTES_MAX);
        let is_reused = self.written.capacity() <= REUSED_BYTES_MAX;
        let written = if is_reused { self.written.split() } else { std::mem::take(&mut self.written) };
        std::mem::take(&mut self.reservation).attach(written.freeze())
    }
}
