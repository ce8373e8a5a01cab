//! The state of the messages that a gateway has leased for its clients.

pub mod source_queue;
pub mod consumer_budget;
pub mod credit_window;
pub mod consumer_options;
pub mod deferred;
pub mod unacked;
pub mod settlements;
