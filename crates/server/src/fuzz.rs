//! Parsers for untrusted input, exported for use by `tests/fuzz`.

pub use crate::auth::{TokenSettings, Tokens};
pub use crate::broker::validate::requests::{Convert, ELEMENT_BYTES, MACHINE_BYTES, Refused, follow, requests};
