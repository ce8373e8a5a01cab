//! Declares, finds and deletes queues, exchanges and bindings as RabbitMQ does.

pub mod exclusive_queues;
