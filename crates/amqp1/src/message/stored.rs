//! The form in which the sections of a message are stored, after its 0-9-1 properties.
//!
//! The message's body is stored once, as the body that other protocols see. This form has everything around it:
//!
//! | Field | Meaning |
//! |---|---|
//! | `u8` | [`VERSION`] |
//! | `u32` | The number of keys and values in the message annotations |
//! | `u32`, bytes | Those keys and values |
//! | Repeated: `u32`, bytes, `u32` | Bytes of the bare message or footer, and how many bytes of the body follow them |

use bytes::{Buf as _, BufMut as _, BytesMut};
use dwell_proto::api::reserved_headers::{CALENDAR_TIMING, DELAYS, MAX_WAIT, ON_CONFLICT, X_DELAY};

use super::headers::{canonical, is_of_delivery};
use super::sections::Sections;
use crate::codec::value::Decoded;

const VERSION: u8 = 1;

/// The stored sections of a message.
#[derive(Debug, Clone, Copy)]
pub struct Stored<'a> {
    /// The number of keys and values in `annotations`.
    pub annotation_items: u32,
    pub annotations: &'a [u8],
    segments: &'a [u8],
}

/// Returns the stored form of a message.
pub fn encode(sections: &Sections<'_>) -> Decoded<Vec<u8>> {
    let mut annotations = Vec::new();
    let mut annotation_items = 0;
    let mut map = sections.message_annotations;
    while !map.is_empty() {
        let (key, encoded_key) = map.encoded_field()?;
        let (_, encoded_value) = map.encoded_field()?;
        if key.as_text().is_none_or(is_kept) {
            annotations.put_slice(encoded_key);
            annotations.put_slice(encoded_value);
            annotation_items += 2;
        }
    }

    let mut stored = Vec::with_capacity(128);
    stored.put_u8(VERSION);
    stored.put_u32(annotation_items);
    put_sized(&mut stored, &annotations);

    let mut rest = sections.immutable;
    for part in sections.body.parts() {
        let (before, from_part) = rest.split_at(part.as_ptr().addr() - rest.as_ptr().addr());
        put_sized(&mut stored, before);
        stored.put_u32(part.len() as u32);
        rest = &from_part[part.len()..];
    }
    if !rest.is_empty() {
        put_sized(&mut stored, rest);
        stored.put_u32(0);
    }
    Ok(stored)
}

/// Returns false for the annotations that must not take effect again if a consumer republishes the message.
fn is_kept(name: &str) -> bool {
    let name = &*canonical(name);
    let is_applied =
        DELAYS.contains(&name) || CALENDAR_TIMING.contains(&name) || [X_DELAY, ON_CONFLICT, MAX_WAIT].contains(&name);
    !is_applied && !is_of_delivery(name)
}

fn put_sized(into: &mut Vec<u8>, bytes: &[u8]) {
    into.put_u32(bytes.len() as u32);
    into.put_slice(bytes);
}

fn get_sized<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let size = input.try_get_u32().ok()?;
    input.split_off(..size as usize)
}

impl<'a> Stored<'a> {
    /// Returns `None` unless `stored` has this form and fits the body. A gRPC client can publish any properties.
    pub fn decode(mut stored: &'a [u8], body: &[u8]) -> Option<Stored<'a>> {
        stored.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let annotation_items = stored.try_get_u32().ok()?;
        let annotations = get_sized(&mut stored).filter(|bytes| annotation_items as usize <= bytes.len())?;

        let stored = Stored { annotation_items, annotations, segments: stored };
        stored.for_each_part(body, |_| {}).map(|()| stored)
    }

    /// Appends the bare message and the footer.
    pub fn write_immutable(self, into: &mut BytesMut, body: &[u8]) {
        let written = self.for_each_part(body, |part| into.put_slice(part));
        debug_assert!(written.is_some(), "decoding should have checked the body");
    }

    fn for_each_part(mut self, mut body: &[u8], mut visit: impl FnMut(&[u8])) -> Option<()> {
        while !self.segments.is_empty() {
            visit(get_sized(&mut self.segments)?);
            visit(body.split_off(..self.segments.try_get_u32().ok()? as usize)?);
        }
        body.is_empty().then_some(())
    }
}
