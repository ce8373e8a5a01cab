//! Numbered message bodies.

use anyhow::Context as _;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

/// The minimum body size, which is just enough for the message ID.
pub const BODY_BYTES_MIN: usize = 8;

/// Builds a message body that starts with `id` and is padded to the given size. The body is never shorter than
/// [`BODY_BYTES_MIN`].
pub fn body(id: u64, bytes: usize) -> Bytes {
    let mut body = BytesMut::with_capacity(bytes.max(BODY_BYTES_MIN));
    body.put_u64(id);
    body.resize(bytes.max(BODY_BYTES_MIN), b'.');
    body.freeze()
}

/// Returns the message ID stored in a body.
pub fn id_of(mut body: &[u8]) -> anyhow::Result<u64> {
    body.try_get_u64().context("the body is too short to contain a message ID")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_has_the_requested_id_and_size() {
        let body = body(0x0102_0304_0506_0708, 100);
        assert_eq!(body.len(), 100);
        assert_eq!(id_of(&body).unwrap(), 0x0102_0304_0506_0708);
        assert!(id_of(b"short").is_err());
    }
}
