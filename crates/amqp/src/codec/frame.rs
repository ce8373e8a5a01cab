//! Frames: a kind, a channel, a length, and a last byte that is always the same.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{Malformed, Properties};

/// What stands around a frame's payload.
pub const OVERHEAD_BYTES: usize = HEAD_BYTES + 1;
const HEAD_BYTES: usize = 7;
const END: u8 = 0xCE;
/// The class whose methods bring content.
const BASIC: u16 = 60;

/// What a frame brings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A method.
    Method,
    /// The properties and the size of a content, after its method.
    Header,
    /// A part of its body.
    Body,
    /// Nothing but a sign of life.
    Heartbeat,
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

    fn number(self) -> u8 {
        match self {
            FrameKind::Method => 1,
            FrameKind::Header => 2,
            FrameKind::Body => 3,
            FrameKind::Heartbeat => 8,
        }
    }
}

/// One frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// What it brings.
    pub kind: FrameKind,
    /// 0: the connection itself.
    pub channel: u16,
    /// A slice of what was read.
    pub payload: Bytes,
}

/// Takes the next frame off the front of what was read; `None`: it is not whole yet. What it brings may have `bytes_max` bytes: that is for
/// the whole frame, but some clients forget what stands around it, and RabbitMQ lets them.
pub fn read_frame(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Frame>, Malformed> {
    let Some(mut head) = buffer.get(..HEAD_BYTES) else { return Ok(None) };
    let (kind, channel, length) = (head.get_u8(), head.get_u16(), head.get_u32());
    let kind = FrameKind::of(kind).ok_or(Malformed("a frame is of a type that there is not"))?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if length > bytes_max {
        return Err(Malformed("a frame is larger than was agreed"));
    }
    let bytes = length + OVERHEAD_BYTES;
    if buffer.len() < bytes {
        buffer.reserve(bytes - buffer.len());
        return Ok(None);
    }
    let mut frame = buffer.split_to(bytes).freeze();
    if frame.last() != Some(&END) {
        return Err(Malformed("a frame does not end as frames do"));
    }
    frame.truncate(bytes - 1);
    frame.advance(HEAD_BYTES);
    Ok(Some(Frame { kind, channel, payload: frame }))
}

/// Writes a frame whose payload `write` makes.
pub(super) fn write_frame(into: &mut BytesMut, kind: FrameKind, channel: u16, write: impl FnOnce(&mut BytesMut)) {
    into.put_u8(kind.number());
    into.put_u16(channel);
    let length_at = into.len();
    into.put_u32(0);
    write(into);
    let length = (into.len() - length_at - 4) as u32;
    into[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
    into.put_u8(END);
}

/// Writes a sign of life.
pub fn write_heartbeat(into: &mut BytesMut) {
    write_frame(into, FrameKind::Heartbeat, 0, |_| {});
}

/// Writes the frames that follow a method with content: the header, and as many parts of the body as frames of at most
/// `frame_bytes_max` take. An empty body has none.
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
    fn a_frame_is_read_when_it_is_whole_and_what_follows_stays() {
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
    fn what_is_no_frame_is_refused_before_it_is_waited_for() {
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
    fn a_body_has_as_many_frames_as_it_needs_and_an_empty_one_has_none() {
        let frames = |body: usize| {
            let mut bytes = BytesMut::new();
            write_content(&mut bytes, 1, &Properties::default(), &vec![b'x'; body], BYTES_MAX);
            std::iter::from_fn(|| read_frame(&mut bytes, BYTES_MAX).unwrap()).count()
        };
        let part = BYTES_MAX - OVERHEAD_BYTES;
        assert_eq!([0, 1, part, part + 1, 2 * part].map(frames), [1, 2, 2, 3, 3]);
    }
}
