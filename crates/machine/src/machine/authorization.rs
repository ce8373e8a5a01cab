//! Queries that the server uses to enforce permissions.

use std::collections::{BTreeMap, BTreeSet};

use super::core::Machine;
use crate::apply::topology::{declare_queue, exchange};
use crate::command::Command;

impl Machine {
    /// Returns the namespace's copy of the write patterns, by user name.
    pub fn write_grants(&self) -> BTreeMap<String, String> {
        self.state.write_grants.patterns()
    }

    /// Returns the names of the users who own a queue.
    pub fn queue_owners(&self) -> BTreeSet<&str> {
        self.state.queues.unordered().map(|queue| queue.owner.name()).filter(|name| !name.is_empty()).collect()
    }

    /// Returns whether `command` declares a queue or exchange that already exists with equivalent settings.
    pub fn is_redeclaration(&self, command: &Command) -> bool {
        match command {
            Command::DeclareQueue(declare) => self.state.queues.find(&declare.queue).is_some_and(|queue| {
                !declare_queue::declarations_conflict(&queue.declared_with, &declare.declared_with)
                    && queue.conflicting_setting(&declare.settings).is_none()
            }),
            Command::DeclareExchange(declare) => {
                let existing = self.state.topology.declaration(&declare.exchange);
                existing.is_some_and(|existing| exchange::first_difference(existing, declare).is_none())
            }
            _ => false,
        }
    }
}
