//! For whom things count, and for how much.
//!
//! A consumer and its credit count for the user who attached it. Leases of receive calls count for the user who declared their queue: they
//! are never more than its messages.

use crate::command::{Binding, Pattern, ScheduleDefinition};
use crate::machine::Machine;
use crate::owner::{Good, Owner, Owners};
use crate::reply::Refusal;
use crate::state::Consumer;

impl Machine {
    /// Whether somebody's bindings and schedules may take so many bytes more.
    pub(crate) fn check_definition(&self, owner: &Owner, more: usize) -> Result<(), Refusal> {
        if self.has_turns() && more > 0 { self.owners.check(owner, Good::DefinitionBytes, more) } else { Ok(()) }
    }

    /// Whether receive calls may lease so many more of a queue.
    pub(crate) fn check_received(&self, queue_id: u64, more: usize) -> Result<(), Refusal> {
        self.queues.get(&queue_id).map_or(Ok(()), |queue| self.owners.check(&queue.owner, Good::Leases, more))
    }

    /// Notes that another number of a queue's leases than before is no consumer's.
    pub(crate) fn recount_received(&mut self, queue_id: u64, before: usize, after: usize) {
        if let Some(queue) = self.queues.get(&queue_id) {
            self.owners.recount(&queue.owner, Good::Leases, before, after);
        }
    }

    /// For whom a consumer of this user counts. Until [`crate::FORMAT_OF_TURNS`] that was who declared the queue: so one who could read it
    /// could use up the share of all its other queues.
    pub(crate) fn holder_of(&mut self, queue_id: u64, user: &str) -> Owner {
        match self.queues.get(&queue_id) {
            Some(queue) if user.is_empty() || !self.has_turns() => queue.owner.clone(),
            _ => self.owners.find(user),
        }
    }

    /// Lets a consumer count for whom it does by now.
    pub(crate) fn find_holder(&mut self, consumer_key: u64) {
        let Some((queue_id, user)) = self.consumers.get(&consumer_key).map(|it| (it.queue, it.user.clone())) else {
            return;
        };
        let holder = self.holder_of(queue_id, &user);
        if let Some(consumer) = self.consumers.get_mut(&consumer_key) {
            self.owners.remove_consumer(consumer);
            consumer.holder = holder;
            self.owners.add_consumer(consumer);
        }
    }
}

impl Binding {
    /// What it takes in memory beside what the least one does, in bytes, about: a router has a node for each word and each header.
    pub(crate) fn memory_bytes(&self) -> usize {
        const WORD_BYTES: usize = 300;
        const HEADER_BYTES: usize = 2000;
        /// It is kept by its id, by what it says, and in its router.
        const TIMES_KEPT: usize = 3;
        let texts: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let nodes = self.routing_key.matches('.').count() * WORD_BYTES + self.headers.len() * HEADER_BYTES;
        let types: usize = self.header_types.keys().map(|name| name.len() + crate::limits::HEADER_BYTES).sum();
        nodes + (self.routing_key.len() + texts + types) * TIMES_KEPT
    }
}

impl ScheduleDefinition {
    /// What it takes in memory beside what the least one does, in bytes, about.
    pub(crate) fn memory_bytes(&self) -> usize {
        let dates = match &self.recurrence.pattern {
            Some(Pattern::Dates(dates)) => dates.at_ms.len(),
            _ => 0,
        };
        // Dates stand in its timetable, too.
        self.message.content.body.len() + self.message.content.copy_bytes() + 2 * dates * size_of::<u64>()
    }
}

impl Owners {
    pub fn add_schedule(&mut self, owner: &Owner, definition: &ScheduleDefinition) {
        self.add(owner, Good::Schedules, 1);
        self.add(owner, Good::DefinitionBytes, definition.memory_bytes());
    }

    pub fn remove_schedule(&mut self, owner: &Owner, definition: &ScheduleDefinition) {
        self.remove(owner, Good::Schedules, 1);
        self.remove(owner, Good::DefinitionBytes, definition.memory_bytes());
    }

    pub fn add_consumer(&mut self, consumer: &Consumer) {
        self.add(&consumer.holder, Good::Consumers, 1);
        self.add(&consumer.holder, Good::Leases, consumer.promised());
    }

    pub fn remove_consumer(&mut self, consumer: &Consumer) {
        self.remove(&consumer.holder, Good::Consumers, 1);
        self.remove(&consumer.holder, Good::Leases, consumer.promised());
    }
}
