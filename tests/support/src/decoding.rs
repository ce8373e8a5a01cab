//! Property-test helpers for decoders of untrusted bytes.
//!
//! - [`tampered`] corrupts bits, bytes or protobuf fields in a valid encoding. It updates the enclosing length
//!   prefixes, so that the corruption reaches the decoders of nested messages.
//! - [`decode_within`] runs a decoder, and fails if it panics or its peak memory exceeds a [`Bound`].
//! - [`cases`] configures the number of test cases.
//!
//! Allocations are counted per thread, so tests can run in parallel.

mod check;
mod protobuf;
mod tamper;

pub use check::{Bound, cases, catch_panic, decode_within, must};
pub use tamper::tampered;
