//! Declares, finds and deletes queues, exchanges and bindings as RabbitMQ does.

pub mod exclusive_queues;
mod state;
pub mod queues;
mod exchanges;

pub use self::state::Topology;
