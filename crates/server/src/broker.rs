//! The local broker, which authorizes and validates requests, proposes them to Raft, and delivers messages. The entry
//! point is [`local`].

pub mod backup_limiter;
pub mod context;
pub mod convert;
pub mod error;
pub mod executor;
pub mod full_queue;
pub mod handlers;
pub mod dispatcher;
pub mod profile;
pub mod local;
pub mod operations;
pub mod namespace_deleter;
pub mod output;
pub mod owner_gate;
pub mod page;
pub mod producer_order;
pub mod quotas;
pub mod redeclaration;
pub mod relay_monitor;
pub mod replicas;
pub mod resources;
pub mod route_removal;
pub mod sync;
pub mod validate;
#[cfg(test)]
mod indirect_access_tests;
