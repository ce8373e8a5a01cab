//! Queries that the server uses to enforce permissions.

use std::collections::{BTreeMap, BTreeSet};

use super::machine::Machine;
use crate::apply::topology::exchange;
use crate::command::Command;
use crate::routing::Destination;

/// The queues at the two ends of a binding or an exchange, for any routing key.
#[derive(Debug)]
pub struct RemovedRoute<'a> {
    /// The holding queues that have messages, and whose exchanges lead to the route.
    pub holding_queues: Vec<&'a str>,
    /// The queues that the route leads to.
    pub destinations: Vec<&'a str>,
}

impl Machine {
    /// Returns the namespace's copy of the write patterns, by user name.
    pub fn write_grants(&self) -> BTreeMap<String, String> {
        self.state.write_grants.patterns()
    }

    /// Returns the names of the users who own a queue.
    pub fn queue_owners(&self) -> BTreeSet<&str> {
        self.state.queues.unordered().map(|queue| queue.owner.name()).filter(|name| !name.is_empty()).collect()
    }

    /// Returns the route that `command` would remove, or `None` unless it removes an existing binding or exchange.
    pub fn removed_route(&self, command: &Command) -> Option<RemovedRoute<'_>> {
        let topology = &self.state.topology;
        let queues = &self.state.queues;
        let (source, destination) = match command {
            Command::Unbind(unbind) => {
                let bound = topology.bindings().get(&topology.binding_ids(&unbind.binding).next()?)?;
                (bound.source, bound.destination)
            }
            Command::DeleteExchange(delete) => {
                topology.find(&delete.exchange).map(|id| (id, Destination::Exchange(id)))?
            }
            _ => return None,
        };
        let holding = topology
            .upstream(Destination::Exchange(source))
            .filter_map(|it| queues.holding_queue(&it.record.declaration.exchange));
        let name = |id: u64| &*queues[id].name;
        Some(RemovedRoute {
            holding_queues: holding.filter(|id| queues[*id].message_count() > 0).map(name).collect(),
            destinations: topology.downstream(destination).map(name).collect(),
        })
    }

    /// Returns whether `command` declares an exchange that already exists with equivalent settings.
    pub fn is_redeclaration(&self, command: &Command) -> bool {
        let Command::DeclareExchange(declare) = command else { return false };
        let existing = self.state.topology.declaration(&declare.exchange);
        existing.is_some_and(|existing| exchange::first_difference(existing, declare).is_none())
    }
}
