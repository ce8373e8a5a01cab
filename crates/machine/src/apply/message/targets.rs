//! Finds the queues that receive a copy of a message, taking its `x-delay` header into account.
//!
//! As in RabbitMQ's delayed message plugin, the header takes effect when an AMQP message reaches a delayed exchange by
//! any path. Routing stops there, and a copy waits in the exchange's holding queue. The header is negated when that
//! copy is released, so that it is delayed only once.

use std::collections::BTreeSet;

use crate::command::Content;
use crate::refusal::Refusal;
use crate::state::held::pending_delay_ms;
use crate::state::{Queues, Topology};

/// The result of routing a message.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    /// The IDs of all queues that receive a copy.
    pub queues: BTreeSet<u64>,
    /// The subset of `queues` that hold their copy on behalf of a delayed exchange.
    pub holding: BTreeSet<u64>,
    /// The value of `x-delay`, if the message reached a delayed exchange.
    pub delay_ms: Option<u64>,
    /// Whether every copy is delayed. This prevents an early delivery if a holding queue has been deleted.
    pub delays_all: bool,
}

impl From<BTreeSet<u64>> for Targets {
    fn from(queues: BTreeSet<u64>) -> Targets {
        Targets { queues, ..Targets::default() }
    }
}

/// A read-only view of the state that routing depends on.
pub(crate) struct Routes<'a> {
    pub queues: &'a Queues,
    pub topology: &'a Topology,
}

impl Routes<'_> {
    /// Routes a message through a named exchange. See [`Topology::route`] for the errors.
    pub fn find(
        &self,
        exchange: &str,
        keys: &[&str],
        content: &Content,
        budget: &mut usize,
    ) -> Result<Targets, Refusal> {
        let pending_ms = pending_delay_ms(content);
        let mut targets = Targets::default();
        let hold = |delayed_exchange: &str| {
            targets.delay_ms = Some(pending_ms?);
            let queue_id = self.queues.holding_queue(delayed_exchange);
            targets.holding.extend(queue_id);
            targets.delays_all |= queue_id.is_none();
            queue_id
        };
        let queues = self.topology.route(exchange, keys, content.into(), budget, hold)?;
        Ok(Targets { queues, ..targets })
    }
}
