//! OpenTelemetry spans for messages that carry a sampled trace context.
//!
//! The leader handles client requests, so it creates all spans:
//!
//! - A publish span when it responds to a publish.
//! - Delay and delivery spans when it delivers a message.
//! - A settlement span when it responds to an ack or nack.
//!
//! All of these are children of the span in which the client published the message.
//!
//! Tracing adds nothing to the Raft log or the state store. A traced message is identified by its headers, which are
//! inspected only when the message is already in memory.

mod span;
mod export;
mod leases;
mod tracer;
mod publish;
mod delivery;
mod settlement;

pub use self::export::ExportError;
pub use self::settlement::SettlementSpans;
pub use self::tracer::Traces;

#[cfg(test)]
mod tests;
