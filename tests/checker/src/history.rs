//! The history of a run: client operations and injected faults, in chronological order.
//!
//! The format follows Jepsen: each call is an `invoke`, completed by `ok` (it took effect), `fail` (it did not) or
//! `info` (the outcome is unknown). Unlike in Jepsen, a process may have several calls in flight, so each completion
//! refers to its invocation.

mod event;
pub mod amqp;
mod recorder;

pub use self::event::{
    Answer, Call, ClusterEvent, Delivered, Event, ExchangeFacts, Found, Function, History, HistoryError, Kind, Lease,
    Mutated, Mutation, PUNCTUAL, Process, Publication, QueueFacts, ScheduleFacts, Settlement, State, Stored,
    StoredCopy, Topology, Value,
};
pub use self::recorder::{Invocation, Recorder};

#[cfg(test)]
mod tests;
