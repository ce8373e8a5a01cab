//! Finds the *delay queues*, in which AMQP clients let messages expire in order to dead-letter them to a work queue.

use std::collections::BTreeSet;

use super::machine::Machine;
use super::views::ids_by_prefix;
use crate::command::{DeadLetter, ExchangeKind};
use crate::limits::ROUTING_COST_MAX;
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
        let mut found = Vec::new();
        let mut cost = 0;
        for (position, id) in ids_by_prefix(queues.names(), "", after, |_| true).enumerate() {
            let queue = &queues[id];
            let messages = queue.counts().ready + queue.counts().scheduled;
            if messages > 0
                && queue.may_delay()
                && filter(&queue.name)
                && target.is_none_or(|target| self.may_feed(queue, target, &mut cost))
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

    /// Returns whether a dead letter of `source` can reach `target`, also through further delay queues. If that
    /// depends on the message, or costs too much to find out, it can.
    fn may_feed(&self, source: &Queue, target: &Queue, cost: &mut usize) -> bool {
        if source.id == target.id {
            return false;
        }
        let cost_max = *cost + ROUTING_COST_MAX;
        let mut seen = BTreeSet::from([source.id]);
        let mut pending = vec![source];
        while let Some(queue) = pending.pop() {
            let Some(next) = self.dead_letter_targets(queue, cost) else { return true };
            *cost += 1 + next.len();
            if next.contains(&target.id) || *cost >= cost_max {
                return true;
            }
            // A dead letter loses its own TTL, so only a queue's TTL passes it on.
            let next = next.into_iter().filter(|id| seen.insert(*id)).map(|id| &self.state.queues[id]);
            pending.extend(next.filter(|queue| queue.may_delay() && queue.settings().message_ttl_ms > 0));
        }
        false
    }

    /// Returns the IDs of the queues that a dead letter of `source` can reach in one step, or `None` if any can.
    fn dead_letter_targets(&self, source: &Queue, cost: &mut usize) -> Option<BTreeSet<u64>> {
        let topology = &self.state.topology;
        let named = |name: &str| self.state.queues.find(name).map(|queue| queue.id);
        let mut targets = BTreeSet::new();
        let Some(DeadLetter { exchange, routing_key }) = &source.settings().dead_letter else { return Some(targets) };
        match (exchange.as_str(), routing_key) {
            ("", Some(key)) => targets.extend(named(key)),
            // A message keeps the key with which it arrived, and only a direct exchange determines that key.
            ("", None) => {
                for (_, binding) in topology.bindings_to_queue(source.id, 0) {
                    *cost += 1;
                    if topology.declaration(&binding.exchange)?.kind() != ExchangeKind::Direct {
                        return None;
                    }
                    targets.extend(named(&binding.routing_key));
                }
            }
            (exchange, key) => {
                let Some(first) = topology.find(exchange) else { return Some(targets) };
                let mut budget = ROUTING_COST_MAX;
                targets = topology.possible_targets(first, key.as_deref(), &mut budget);
                *cost += ROUTING_COST_MAX - budget;
            }
        }
        Some(targets)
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
