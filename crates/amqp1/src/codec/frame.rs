//! Frames: a header, a performative and a payload.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::encoder::Encoder;
use super::value::{Decoded, Malformed};

/// The protocol header that starts the SASL exchange.
pub const SASL_HEADER: [u8; 8] = *b"AMQP\x03\x01\x00\x00";
/// The protocol header that precedes `open`.
pub const AMQP_HEADER: [u8; 8] = *b"AMQP\x00\x01\x00\x00";
/// A frame without a body, which serves as a heartbeat.
pub const EMPTY_FRAME: &[u8] = &[0, 0, 0, 8, 2, 0, 0, 0];
/// The largest frame that the gateway accepts or sends.
pub const FRAME_BYTES_MAX: usize = 128 * 1024;
/// The frame size that every peer must accept.
pub const FRAME_BYTES_MIN: usize = 512;

const HEADER_BYTES: usize = 8;

/// The layer that a frame belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// The connection, its sessions and their links.
    Amqp = 0,
    /// Authentication.
    Sasl = 1,
}

/// A frame that has been received completely.
#[derive(Debug)]
pub struct Frame {
    /// The session's channel.
    pub channel: u16,
    /// The performative and its payload. It is empty in a heartbeat.
    pub body: Bytes,
}

/// Removes the first frame from `buffer`, or returns `None` if it is incomplete.
///
/// # Errors
///
/// Fails as soon as the header shows that the frame is not of this `kind`, or is larger than `bytes_max`.
pub fn read_frame(buffer: &mut BytesMut, kind: FrameKind, bytes_max: usize) -> Decoded<Option<Frame>> {
    let Some(mut header) = buffer.get(..HEADER_BYTES) else { return Ok(None) };
    let size = header.get_u32() as usize;
    let body_at = usize::from(header.get_u8()) * 4;
    let frame_kind = header.get_u8();
    let channel = header.get_u16();

    if size > bytes_max {
        return Err(Malformed("a frame is larger than max-frame-size"));
    }
    if frame_kind != kind as u8 || !(HEADER_BYTES..=size).contains(&body_at) {
        return Err(Malformed("a frame has an invalid header"));
    }
    if buffer.len() < size {
        return Ok(None);
    }

    buffer.advance(body_at);
    Ok(Some(Frame { channel, body: buffer.split_to(size - body_at).freeze() }))
}

/// Appends a frame with the performative `descriptor`, whose fields `fields` appends.
pub fn write_frame(
    into: &mut BytesMut,
    (kind, channel): (FrameKind, u16),
    descriptor: u64,
    fields: impl FnOnce(&mut Encoder<'_>),
    payload: &[u8],
) {
    let start = into.len();
    into.put_slice(&[0, 0, 0, 0, 2, kind as u8]);
    into.put_u16(channel);
    Encoder::new(into).descriptor(descriptor).list(fields);
    into.put_slice(payload);

    let size = (into.len() - start) as u32;
    into[start..start + 4].copy_from_slice(&size.to_be_bytes());
}
