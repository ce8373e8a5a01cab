//! What a connection's client is to be told, on its way to the socket.

use bytes::{Bytes, BytesMut};
use dwell_flow::{Flow, Reservation, TransferError, Transferred};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::codec::{Properties, Reply, write_content};
use crate::transfer::Frames;

/// Past so much a channel brings no more messages until the client reads.
const BYTES_AT_ONCE: usize = 128 * 1024;
/// A larger buffer is not reused, so that an idle channel does not keep it allocated.
const REUSED_BYTES_MAX: usize = 8 * 1024;

/// The result of [`Outbox::start_transfer`].
pub type TransferResult = Result<Transferred, TransferError<dwell_client::Error>>;

/// The socket is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone;

/// One channel's way to the socket: what is written is sent as a whole.
#[derive(Debug)]
pub struct Outbox {
    channel: u16,
    frame_bytes_max: usize,
    written: BytesMut,
    /// Covers the deliveries in `written`.
    reservation: Reservation,
    /// At most one task, whose frames precede `written`.
    transfer: JoinSet<TransferResult>,
    socket: mpsc::Sender<Bytes>,
}

impl Outbox {
    /// Of the channel with this number.
    pub fn new(channel: u16, frame_bytes_max: u32, socket: mpsc::Sender<Bytes>) -> Outbox {
        let (written, reservation, transfer) = Default::default();
        Outbox { channel, frame_bytes_max: frame_bytes_max as usize, written, reservation, transfer, socket }
    }

    /// Writes a method.
    pub fn write(&mut self, reply: &Reply) {
        reply.write(&mut self.written, self.channel);
    }

    /// Writes what follows a method with content.
    pub fn write_content(&mut self, properties: &Properties, body: &[u8]) {
        write_content(&mut self.written, self.channel, properties, body, self.frame_bytes_max);
    }

    /// True if there is nothing to send.
    pub fn is_empty(&self) -> bool {
        self.written.is_empty() && self.transfer.is_empty()
    }

    /// True if no more messages are to be added before it is sent.
    pub fn is_full(&self) -> bool {
        self.written.len() >= BYTES_AT_ONCE || !self.transfer.is_empty()
    }

    /// Sends what is written, once the client has read enough of what was sent before. Cancel safe.
    pub async fn flush(&mut self) -> Result<(), Gone> {
        if self.written.is_empty() {
            return Ok(());
        }
        let room = self.socket.clone().reserve_owned().await.map_err(|_| Gone)?;
        room.send(self.take());
        Ok(())
    }

    /// Waits for the transfer in progress and returns its result. Without a transfer, flushes. Cancel safe.
    pub async fn advance(&mut self) -> Result<Option<TransferResult>, Gone> {
        match self.transferred().await {
            None => self.flush().await.map(|()| None),
            result => Ok(result),
        }
    }

    /// Returns the channel number and the maximum frame size.
    pub fn framing(&self) -> (u16, usize) {
        (self.channel, self.frame_bytes_max)
    }

    /// Reserves memory for `bytes` more, until they are written to the socket. Returns false if there is none.
    pub fn try_reserve(&mut self, flow: &Flow, bytes: usize) -> bool {
        flow.try_grow(&mut self.reservation, self.written.len() + bytes)
    }

    /// Sends the pending output and then `frames` from a separate task, so that the channel keeps processing commands. The
    /// outbox must not be flushed until the transfer has ended.
    pub fn start_transfer(&mut self, flow: Flow, bytes: usize, frames: Frames) {
        let (pending, socket) = ((!self.written.is_empty()).then(|| self.take()), self.socket.clone());
        self.transfer.spawn(async move {
            if let Some(pending) = pending {
                socket.send(pending).await.map_err(|_| TransferError::Closed)?;
            }
            flow.transfer(flow.clone().admit(bytes).await, frames, &socket).await
        });
    }

    /// Waits for the transfer in progress. Returns `None` if there is none. Cancel safe.
    pub async fn transferred(&mut self) -> Option<TransferResult> {
        Some(self.transfer.join_next().await?.unwrap_or(Err(TransferError::Closed)))
    }

    /// Stops the transfer in progress, which then ends as if the client had disconnected.
    pub fn abort_transfer(&mut self) {
        self.transfer.abort_all();
    }

    /// Drops the output that has not been sent.
    pub fn discard(&mut self) {
        self.take();
    }

    fn take(&mut self) -> Bytes {
        let is_reused = self.written.capacity() <= REUSED_BYTES_MAX;
        let written = if is_reused { self.written.split() } else { std::mem::take(&mut self.written) };
        std::mem::take(&mut self.reservation).attach(written.freeze())
    }
}
