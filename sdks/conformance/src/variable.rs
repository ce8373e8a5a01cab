//! The values that a scenario refers to by name.

use std::sync::Arc;

use dwell_client::{Consumer, Delivery, Handle};

/// A value that a scenario refers to by name.
#[derive(Clone)]
pub enum Variable {
    /// A consumer and the name of its client. The consumer is `None` once it is closed.
    Consumer { client: String, consumer: Arc<tokio::sync::Mutex<Option<Consumer>>> },
    /// A received message.
    Message(Arc<Delivery>),
    /// The handle of a published message.
    Published(Handle),
}
