//! The definition of a fuzz target.

use bytes::Bytes;

/// A fuzz target: the code under test and its seed inputs.
pub struct Target {
    /// The seed inputs.
    pub samples: Vec<Bytes>,
    /// The offset of the protobuf data within each input, or `None` if the target does not take protobuf input.
    pub protobuf_offset: Option<usize>,
    /// The function under test, which panics if an input is handled incorrectly.
    pub read: fn(&[u8]),
}
