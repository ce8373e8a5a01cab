//! Handlers for queues, exchanges, bindings and policies.

mod queue_type;
pub(super) mod push;
mod effective_settings;
pub(crate) mod policy;
pub(crate) mod declare_queue;
pub(crate) mod exchange;
pub(crate) mod delete_queue;
pub(crate) mod cleanup;
