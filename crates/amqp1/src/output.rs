//! The frames that a connection has not yet handed to its socket.

use bytes::{Bytes, BytesMut};
use dwell_pools::{Flow, Reservation, guarded};

use crate::codec::encoder::Encoder;
use crate::codec::frame::{FrameKind, write_frame};

/// The size at which deliveries pause until the client catches up.
const FULL_BYTES: usize = 128 * 1024;
/// The size of the frames other than transfers at which the gateway stops reading. No pool accounts for those.
const CONTROL_BYTES_MAX: usize = 64 * 1024;
/// The maximum size of a buffer that is kept for reuse, so that idle connections use little memory.
const REUSED_BYTES_MAX: usize = 8 * 1024;
/// An upper bound on the size of a transfer frame without its payload.
const TRANSFER_BYTES_MAX: usize = 64;

/// A buffer of whole frames, which are sent to the socket as one chunk.
#[derive(Debug)]
pub struct Output {
    frames: BytesMut,
    control_bytes: usize,
    /// The size of the last chunk, which predicts the size of the next one.
    last_chunk_bytes: usize,
    frame_bytes_max: usize,
    flow: Flow,
    reservation: Reservation,
    /// Buffers that have been copied to `frames`, and whose own reservations account for the copies.
    retained: Vec<Bytes>,
}

impl Output {
    /// Creates the buffer for a client that accepts frames of `frame_bytes_max`, and whose deliveries count toward `flow`.
    pub fn new(frame_bytes_max: usize, flow: Flow) -> Output {
        Output {
            frames: BytesMut::new(),
            control_bytes: 0,
            last_chunk_bytes: 0,
            frame_bytes_max,
            flow,
            reservation: Reservation::default(),
            retained: Vec::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.frames.len()
    }

    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Returns true if deliveries must wait.
    pub fn is_full(&self) -> bool {
        self.frames.len() >= FULL_BYTES
    }

    /// Returns true if the client has left so many replies unread that its requests must wait.
    pub fn is_backed_up(&self) -> bool {
        self.control_bytes >= CONTROL_BYTES_MAX
    }

    pub fn flow(&self) -> &Flow {
        &self.flow
    }

    /// Returns the size of the largest payload in one transfer frame.
    pub fn payload_bytes_max(&self) -> usize {
        self.frame_bytes_max - TRANSFER_BYTES_MAX
    }

    /// Appends a frame without a payload.
    pub fn write(&mut self, channel: u16, descriptor: u64, fields: impl FnOnce(&mut Encoder<'_>)) {
        let before = self.frames.len();
        write_frame(&mut self.frames, (FrameKind::Amqp, channel), descriptor, fields, &[]);
        self.control_bytes += self.frames.len() - before;
    }

    /// Appends a frame with a payload, whose memory the caller has [reserved](Self::try_reserve) or
    /// [retained](Self::retain).
    pub fn write_with_payload(
        &mut self,
        channel: u16,
        descriptor: u64,
        fields: impl FnOnce(&mut Encoder<'_>),
        payload: &[u8],
    ) {
        // Allocate once, instead of copying the buffer each time it grows.
        self.frames.reserve(self.last_chunk_bytes.saturating_sub(self.frames.len()));
        write_frame(&mut self.frames, (FrameKind::Amqp, channel), descriptor, fields, payload);
    }

    /// Reserves memory for `bytes` more, until they are written to the socket. Returns false if there is none.
    pub fn try_reserve(&mut self, bytes: usize) -> bool {
        self.flow.try_grow(&mut self.reservation, self.frames.len() + bytes)
    }

    /// Keeps a buffer, and so its reservation, until the frames so far are written to the socket.
    pub fn retain(&mut self, buffer: Bytes) {
        self.retained.push(buffer);
    }

    /// Removes and returns the frames.
    pub fn take(&mut self) -> Bytes {
        self.control_bytes = 0;
        self.last_chunk_bytes = self.frames.len().min(FULL_BYTES);
        let is_reused = self.frames.capacity() <= REUSED_BYTES_MAX;
        let frames = if is_reused { self.frames.split() } else { std::mem::take(&mut self.frames) };

        let frames = std::mem::take(&mut self.reservation).attach(frames.freeze());
        if self.retained.is_empty() { frames } else { guarded(frames, std::mem::take(&mut self.retained)) }
    }
}
