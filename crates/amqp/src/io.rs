//! Socket I/O and the buffering of outgoing frames.

pub mod shutdown;
pub mod socket;
pub mod transfer;
pub mod outbox;
