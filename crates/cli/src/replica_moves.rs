//! Helpers that wait for replicas to move between nodes.

pub mod timeout;
pub mod drain;
