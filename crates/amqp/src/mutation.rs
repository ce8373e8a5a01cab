//! Recalls and reschedules, which a client requests by publishing to a reserved exchange.

mod operation;
mod outcome;
mod request;

pub use self::operation::Operation;
pub use self::outcome::Outcome;
pub use self::request::{MATCH, MESSAGE_ID, Request};
