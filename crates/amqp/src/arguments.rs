//! Conversion of AMQP arguments to Dwell settings.
//!
//! Unknown arguments are ignored, as in RabbitMQ, unless they start with `x-dwell-`.

pub mod reader;
mod extensions;
pub mod queue;
pub mod exchange;
pub mod binding;
pub mod consumer;
pub mod equivalence;
pub mod declaration;
pub mod delayed_retry;
