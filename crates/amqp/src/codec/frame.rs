//! Frame encoding and decoding.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::properties::Properties;
use super::reader::Malformed;

/// The combined size of a frame's header and end marker.
pub const OVERHEAD_BYTES: usize = HEAD_BYTES + 1;
const HEAD_BYTES: usize = 7;
const END: u8 = 0xCE;
/// The ID of the `basic` class, whose methods carry content.
const BASIC: u16 = 60;

/// The type of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A method and its arguments.
    Method = 1,
    /// A content header, which follows its method and holds the message properties and body size.
    Header = 2,
    /// A chunk of a message body.
    Body = 3,
    /// A heartbeat, which has no payload.
    Heartbeat = 8,
}

impl FrameKind {
    fn of(number: u8) -> Option<FrameKind> {
        Some(match number {
            1 => FrameKind::Method,
            2 => FrameKind::Header,
            3 => FrameKind::Body,
            8 => FrameKind::Heartbeat,
            _ => return None,
        })
    }
}

/// An AMQP frame with its payload still encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The frame type.
    pub kind: FrameKind,
    /// The channel number, or 0 for frames that apply to the connection.
    pub channel: u16,
    /// The payload, as a slice of the read buffer.
    pub payload: Bytes,
}

/// Removes the next frame from `buffer`, or returns `None` if the frame is incomplete.
///
/// `bytes_max` applies only to the payload. The AMQP specification applies the limit to the whole frame, but some
/// clients ignore the framing overhead and RabbitMQ tolerates that.
pub fn read_frame(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, Malformed> {
    let Some(mut head) = buffer.get(..HEAD_BYTES) else { return Ok(None) };
    let kind = head.get_u8();
    let channel = head.get_u16();
    let length = head.get_u32();
    let kind = FrameKind::of(kind).ok_or(Malformed("unknown frame type"))?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(Malformed("frame exceeds the negotiated frame_max"));
    }
    let bytes = length + OVERHEAD_BYTES;
    if buffer.len() < bytes {
        buffer.reserve(bytes - buffer.len());
        return Ok(None);
    }
    let mut frame = buffer.split_to(bytes).freeze();
    if frame.last() != Some(&END) {
        return Err(Malformed("invalid frame end marker"));
    }
    frame.truncate(bytes - 1);
    frame.advance(HEAD_BYTES);
    Ok(Some(Frame { kind, channel, payload: frame }))
}

/// Writes a frame, calling `write` to encode its payload.
pub(super) fn write_frame(into: &mut BytesMut, kind: FrameKind, channel: u16, write: impl FnOnce(&mut BytesMut)) {
    into.put_u8(kind as u8);
    into.put_u16(channel);
    let length_at = into.len();
    into.put_u32(0);
    write(into);
    let length = (into.len() - length_at - 4) as u32;
    into[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
    into.put_u8(END);
}

/// A heartbeat frame.
pub const HEARTBEAT: &[u8] = &[FrameKind::Heartbeat as u8, 0, 0, 0, 0, 0, 0, END];

/// Writes a content header, followed by the body in frames of at most `frame_bytes_max` bytes. An empty body produces
/// no body frames.
pub fn write_content(into: &mut BytesMut, channel: u16, properties: &Properties, body: &[u8], frame_bytes_max: usize) {
    write_frame(into, FrameKind::Header, channel, |into| {
        into.put_u16(BASIC);
        into.put_u16(0);
        into.put_u64(body.len() as u64);
        properties.write(into);
    });
    into.reserve(body.len() + body.len().div_ceil(frame_bytes_max - OVERHEAD_BYTES) * OVERHEAD_BYTES);
    for part in body.chunks(frame_bytes_max - OVERHEAD_BYTES) {
        write_frame(into, FrameKind::Body, channel, |into| into.put_slice(part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES_MAX: usize = 4096;

    fn written(channel: u16, payload: &[u8]) -> BytesMut {
        let mut bytes = BytesMut::new();
        write_frame(&mut bytes, FrameKind::Body, channel, |into| into.put_slice(payload));
        bytes
    }

    #[test]
    fn read_frame_consumes_exactly_one_complete_frame() {
        let mut bytes = written(7, b"abc");
        bytes.extend_from_slice(&written(8, b""));
        for length in 0..11 {
            assert_eq!(read_frame(&mut BytesMut::from(&bytes[..length]), BYTES_MAX), Ok(None));
        }
        let first = read_frame(&mut bytes, BYTES_MAX).unwrap().unwrap();
        assert_eq!(first, Frame { kind: FrameKind::Body, channel: 7, payload: "abc".into() });
        assert_eq!(read_frame(&mut bytes, BYTES_MAX).unwrap().unwrap().channel, 8);
        assert!(bytes.is_empty());
    }

    #[test]
    fn invalid_frames_are_rejected_early() {
        let mut largest = written(1, &[0; BYTES_MAX]);
        assert!(read_frame(&mut largest, BYTES_MAX).unwrap().is_some());
        let mut large = written(1, &[0; BYTES_MAX + 1]);
        large.truncate(HEAD_BYTES);
        assert!(read_frame(&mut large, BYTES_MAX).is_err());
        let mut unknown = written(1, b"");
        unknown[0] = 9;
        assert!(read_frame(&mut unknown, BYTES_MAX).is_err());
        let mut endless = written(1, b"x");
        endless[8] = 0;
        assert!(read_frame(&mut endless, BYTES_MAX).is_err());
    }

    #[test]
    fn body_is_split_into_the_fewest_frames() {
        let frames = |body: usize| {
            let mut bytes = BytesMut::new();
            write_content(&mut bytes, 1, &Properties::default(), &vec![b'x'; body], BYTES_MAX);
            std::iter::from_fn(|| read_frame(&mut bytes, BYTES_MAX).unwrap()).count()
        };
        let part = BYTES_MAX - OVERHEAD_BYTES;
        assert_eq!([0, 1, part, part + 1, 2 * part].map(frames), [1, 2, 2, 3, 3]);
    }
}
