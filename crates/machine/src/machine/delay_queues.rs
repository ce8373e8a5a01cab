//! Finds the *delay queues*, in which AMQP clients let messages expire in order to dead-letter them to a work queue.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::core::Machine;
use super::views::ids_by_prefix;
use crate::command::{DeadLetter, ExchangeKind};
use crate::limits::ROUTING_COST_MAX;
use crate::routing::{Destination, Headers};
use crate::state::Queue;
use crate::store::{StoreRead, StoreResult};

/// The number of queues after which a page ends.
const PAGE_QUEUES_MAX: usize = 2000;
/// The routing cost that is charged for reading a queue's oldest message.
const READ_COST: usize = ROUTING_COST_MAX / 128;

/// A delay queue that has messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelayQueue {
    /// The queue's name.
    pub name: String,
    /// The number of messages that wait in it.
    pub messages: u64,
}

/// The exchanges that have a route to a queue, by name.
type Upstream<'a> = BTreeMap<&'a str, ExchangeKind>;

impl Machine {
    /// Returns the next delay queues that have messages and whose names follow `after` and pass `filter`, and the name
    /// after which to continue, if any. With a `target`, returns only those that may dead-letter to that queue. The
    /// work of one call is bounded.
    pub fn delay_queues(
        &self,
        store: &impl StoreRead,
        target: Option<&str>,
        after: Option<&str>,
        filter: impl Fn(&str) -> bool,
    ) -> StoreResult<(Vec<DelayQueue>, Option<String>)> {
        let queues = &self.state.queues;
        let target = match target.map(|name| queues.find(name)) {
            Some(None) => return Ok((Vec::new(), None)),
            found => found.flatten(),
        };
        let upstream = LazyCell::new(|| target.map(|target| self.exchanges_to(target)).unwrap_or_default());
        let mut found = Vec::new();
        let mut cost = 0;
        for (position, id) in ids_by_prefix(queues.names(), "", after, |_| true).enumerate() {
            let queue = &queues[id];
            let messages = queue.counts().ready + queue.counts().scheduled;
            if messages > 0
                && queue.may_delay()
                && filter(&queue.name)
                && target.is_none_or(|target| self.may_feed(queue, target, &upstream, &mut cost))
                && has_expiring_messages(store, queue, &mut cost)?
            {
                found.push(DelayQueue { name: queue.name.clone(), messages });
            }
            if position + 1 == PAGE_QUEUES_MAX || cost >= ROUTING_COST_MAX {
                return Ok((found, Some(queue.name.clone())));
            }
        }
        Ok((found, None))
    }

    fn exchanges_to(&self, queue: &Queue) -> Upstream<'_> {
        let declarations = self.state.topology.upstream(Destination::Queue(queue.id)).map(|it| &it.record.declaration);
        declarations.map(|it| (it.exchange.as_str(), it.kind())).collect()
    }

    /// Returns whether a dead letter of `source` can reach `target`. If that depends on the message, it can.
    fn may_feed(&self, source: &Queue, target: &Queue, upstream: &Upstream<'_>, cost: &mut usize) -> bool {
        let topology = &self.state.topology;
        let Some(DeadLetter { exchange, routing_key }) = &source.settings().dead_letter else { return false };
        match (exchange.as_str(), routing_key) {
            _ if source.id == target.id => false,
            ("", Some(key)) => *key == target.name,
            // A message keeps the key with which it arrived, and only a direct exchange determines that key.
            ("", None) => topology.bindings_to_queue(source.id, 0).any(|(_, binding)| {
                *cost += 1;
                let is_direct =
                    topology.declaration(&binding.exchange).is_some_and(|it| it.kind() == ExchangeKind::Direct);
                !is_direct || binding.routing_key == target.name
            }),
            (exchange, _) if !upstream.contains_key(exchange) => false,
            (_, None) => true,
            (exchange, Some(key)) => {
                let mut budget = ROUTING_COST_MAX;
                let routed = topology.route(exchange, &[key], Headers::NONE, &mut budget, |_| None);
                *cost += ROUTING_COST_MAX - budget + upstream.len();
                let reads_message =
                    |kind: &ExchangeKind| matches!(kind, ExchangeKind::Headers | ExchangeKind::ConsistentHash);
                routed.ok().is_none_or(|queues| queues.contains(&target.id)) || upstream.values().any(reads_message)
            }
        }
    }
}

/// Returns whether the queue has a TTL, or else its oldest message has one.
fn has_expiring_messages(store: &impl StoreRead, queue: &Queue, cost: &mut usize) -> StoreResult<bool> {
    if queue.settings().message_ttl_ms > 0 {
        return Ok(true);
    }
    *cost += READ_COST;
    let mut reads = usize::MAX;
    Ok(queue.ready.peek_oldest(store, &mut reads)?.is_some_and(|(_, ticket)| queue.awaits_expiry(&ticket)))
}
