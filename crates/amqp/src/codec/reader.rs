//! Decoding of primitive types.

use bytes::{Buf, Bytes};

/// The error returned when input violates the AMQP wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub(super) &'static str);

/// A cursor that decodes values from a buffer without copying them.
pub struct Reader(Bytes);

impl Reader {
    pub fn new(bytes: Bytes) -> Reader {
        Reader(bytes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the unread bytes.
    pub fn rest(&self) -> &Bytes {
        &self.0
    }

    pub fn octet(&mut self) -> Result<u8, Malformed> {
        self.0.try_get_u8().map_err(|_| TRUNCATED)
    }

    pub fn short(&mut self) -> Result<u16, Malformed> {
        self.0.try_get_u16().map_err(|_| TRUNCATED)
    }

    pub fn long(&mut self) -> Result<u32, Malformed> {
        self.0.try_get_u32().map_err(|_| TRUNCATED)
    }

    pub fn long_long(&mut self) -> Result<u64, Malformed> {
        self.0.try_get_u64().map_err(|_| TRUNCATED)
    }

    /// Reads a short string (up to 255 bytes) as raw bytes.
    pub fn short_bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = self.octet()?;
        self.take(length.into())
    }

    /// Reads a short string and validates it as UTF-8. Dwell requires all names to be valid UTF-8.
    pub fn short_text(&mut self) -> Result<String, Malformed> {
        let bytes = self.short_bytes()?;
        let text = std::str::from_utf8(&bytes).map_err(|_| Malformed("name or routing key is not valid UTF-8"))?;
        Ok(text.to_owned())
    }

    pub fn long_bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = self.long()?;
        self.take(usize::try_from(length).map_err(|_| TRUNCATED)?)
    }

    fn take(&mut self, length: usize) -> Result<Bytes, Malformed> {
        if length > self.0.len() {
            return Err(TRUNCATED);
        }
        Ok(self.0.split_to(length))
    }
}

const TRUNCATED: Malformed = Malformed("the frame ends in the middle of a value");
