//! The reference model's view of held messages from their destination queues.

use std::collections::BTreeSet;

use dwell_machine::{DestinationKind, holding_queue};

use crate::model::reference::{Message, Place, Reference};
use crate::model::routing::keys;

impl Reference {
    /// Returns the queues that a held message would reach now. Any other message has none.
    pub fn destinations(&self, message: &Message) -> BTreeSet<u64> {
        if !message.routes_due {
            return BTreeSet::new();
        }
        let record = &message.record;
        let keys = keys(&record.routing_key, &record.additional_keys);
        self.route(&record.exchange, &keys, &record.content).unwrap_or_default()
    }

    /// Returns whether a queue stores a message, or is a destination of it.
    pub fn shows(&self, queue: u64, message: &Message) -> bool {
        message.queue == queue || self.destinations(message).contains(&queue)
    }

    /// Returns the messages that delayed exchanges hold for a queue.
    pub fn held_for(&self, queue: u64) -> impl Iterator<Item = (u64, &Message)> {
        let held = self.messages.iter().filter(move |(_, message)| self.destinations(message).contains(&queue));
        held.map(|(sequence, message)| (*sequence, message))
    }

    /// Returns the name of the holding queue of the first message that is not yet due for a queue.
    pub fn first_holder(&self, queue: u64) -> Option<String> {
        let scheduled = self.held_for(queue).filter(|(_, message)| message.place == Place::Scheduled);
        let (_, first) = scheduled.min_by_key(|(sequence, _)| self.walk_position(*sequence))?;
        Some(self.queue(first.queue).name.clone())
    }

    /// Returns the holding queues of the exchanges from which any routing key could lead to a queue.
    pub fn holding_queues_before(&self, queue: u64) -> Vec<u64> {
        let name = &self.queue(queue).name;
        let sources = |kind: DestinationKind, destination: &str| -> Vec<String> {
            let bound =
                self.bindings.values().filter(|it| it.destination_kind() == kind && it.destination == destination);
            bound.map(|binding| binding.exchange.clone()).collect()
        };
        let mut ahead = sources(DestinationKind::Queue, name);
        let mut exchanges = BTreeSet::new();
        while let Some(exchange) = ahead.pop() {
            if exchanges.insert(exchange.clone()) {
                ahead.extend(sources(DestinationKind::Exchange, &exchange));
                ahead.extend(
                    self.exchanges.values().filter(|it| it.alternate == exchange).map(|it| it.exchange.clone()),
                );
            }
        }
        exchanges.iter().filter_map(|exchange| self.find(&holding_queue(exchange)).ok()).collect()
    }
}
