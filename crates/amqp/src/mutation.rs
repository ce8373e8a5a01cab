//! Recalls and reschedules, which a client requests by publishing to a reserved exchange.

mod outcome;
mod request;

pub use self::outcome::Outcome;
pub use self::request::{Operation, Request};
