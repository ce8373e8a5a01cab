//! A channel's cache of the queues and exchanges that it has used.

use dwell_client::{Binding, Queue};

use super::state::Channel;
use crate::codec::Reply;
use crate::error::{Code, Failure};
use crate::topology::queues::{ready, strip_newlines};

impl Channel {
    /// Makes a queue the default for methods with an empty name, and returns the reply to its declaration.
    pub(super) fn declared(&mut self, queue: Queue) -> Reply {
        self.last_queue.clone_from(&queue.name);
        Reply::QueueDeclared { messages: saturated(ready(&queue)), consumers: queue.consumers, queue: queue.name }
    }

    /// Returns `queue`, or the name of the most recently declared queue if `queue` is empty. In the latter case, fails
    /// with `NOT_FOUND` if no queue has been declared.
    pub(super) fn resolve_queue_name(&self, queue: String) -> Result<String, Failure> {
        match (queue.is_empty(), self.last_queue.is_empty()) {
            (false, _) => Ok(strip_newlines(queue)),
            (true, false) => Ok(self.last_queue.clone()),
            (true, true) => Err(Failure::new(Code::NotFound, "no previously declared queue")),
        }
    }

    /// Builds a binding from an exchange to a queue. If `queue` and `routing_key` are both empty, both default to the
    /// name of the last declared queue.
    pub(super) fn queue_binding(
        &self,
        queue: String,
        exchange: String,
        routing_key: String,
    ) -> Result<Binding, Failure> {
        let uses_default_key = queue.is_empty() && routing_key.is_empty();
        let queue = self.resolve_queue_name(queue)?;
        let routing_key = if uses_default_key { queue.clone() } else { routing_key };
        Ok(Binding::to_queue(exchange, queue).routing_key(routing_key))
    }

    /// Checks that the exchange of a publish exists. All earlier publishes share the result, so a burst of unroutable
    /// messages needs only one lookup.
    pub(super) async fn check_exchange(&mut self, exchange: &str) -> Result<(), Failure> {
        if !exchange.is_empty() && !self.exchanges.contains(exchange) {
            self.context.topology.require_exchange(exchange).await?;
            self.exchanges.insert(exchange.to_owned());
        }
        Ok(())
    }
}

/// Converts a message count to the width that it has in replies.
pub(super) fn saturated(messages: u64) -> u32 {
    u32::try_from(messages).unwrap_or(u32::MAX)
}
