//! The integration with openraft: configuration, storage adapters, and helpers for observing a running Raft instance.

pub mod accepted_loss;
pub mod codec;
pub mod error;
pub mod handle;
pub(crate) mod leader_history;
pub mod leader_lease;
pub mod leadership;
pub mod log_hash;
pub(crate) mod log_retention;
pub mod log_store;
pub mod options;
pub mod progress;
pub mod purges;
pub mod reads;
pub mod recovery_gate;
pub mod state_machine;
pub mod status;
pub mod timers;
