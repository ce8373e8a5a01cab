//! Performs the random reads of a command or query ahead of time, so that a store on disk can cache their rows.
//!
//! The results are discarded, so a read that is missing here or superfluous affects only performance.

use super::machine::Machine;
use crate::apply::message::targets::Routes;
use crate::apply::publish::accept::original_state;
use crate::apply::publish::route::Resolver;
use crate::command::{Command, Due, Mutation, PublishMessage, Transact};
use crate::limits::{CONFLICTS_MAX, ROUTING_COST_MAX};
use crate::record::DedupeKind;
use crate::state::{Entry, Located, MessageState, Queue, id_index, message_records, messages, versions};
use crate::store::{StoreRead, StoreResult, Table, key};

/// The routing budget of one lookup. It is small, because no user is charged for this work.
const LOOKUP_ROUTING_COST_MAX: usize = ROUTING_COST_MAX / 32;

/// The purpose of a [`Lookup`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LookupKind {
    /// A recall, reschedule, expiry or retry.
    Mutation,
    /// A publish with a conflict action or a deduplication ID.
    Publish,
    /// A query for a message.
    Query,
}

impl LookupKind {
    /// The number of kinds.
    pub const COUNT: usize = 3;
}

/// The random reads for one message ID, handle or published message. See [`Machine::look_up`].
#[derive(Debug, Clone)]
pub struct Lookup(Subject);

#[derive(Debug, Clone)]
enum Subject {
    Mutation { queue: String, target: Target, mutation: Option<Mutation> },
    Publish(Box<PublishMessage>),
    Query { queue: String, target: Target },
}

#[derive(Debug, Clone)]
enum Target {
    Sequence(u64),
    Id { message_id: String, after: u64 },
}

impl Lookup {
    /// Returns the lookups of a command. Calls `is_selected` once for each, and omits those that it rejects.
    pub fn of(command: &Command, mut is_selected: impl FnMut(LookupKind) -> bool) -> Vec<Lookup> {
        let mut subjects = Vec::new();
        match command.unpinned() {
            Command::MutateById(command) if is_selected(LookupKind::Mutation) => {
                let target = Target::Id { message_id: command.message_id.clone(), after: command.after };
                subjects.push(Subject::Mutation { queue: command.queue.clone(), target, mutation: command.mutation });
            }
            Command::Mutate(command) => {
                for &sequence in command.sequences.iter().filter(|_| is_selected(LookupKind::Mutation)) {
                    let queue = command.queue.clone();
                    let target = Target::Sequence(sequence);
                    subjects.push(Subject::Mutation { queue, target, mutation: command.mutation });
                }
            }
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                for message in &publish.messages {
                    let reads = message.on_conflict.is_some() || !message.dedupe_id.is_empty();
                    if reads && is_selected(LookupKind::Publish) {
                        subjects.push(Subject::Publish(Box::new(message.clone())));
                    }
                }
            }
            _ => {}
        }
        subjects.into_iter().map(Lookup).collect()
    }

    /// Returns the number of lookups of a command.
    pub fn count(command: &Command) -> usize {
        let mut count = 0;
        Lookup::of(command, |_| {
            count += 1;
            false
        });
        count
    }

    /// Returns the lookup of [`Machine::message`].
    pub fn message(queue: &str, sequence: u64) -> Lookup {
        Lookup(Subject::Query { queue: queue.to_owned(), target: Target::Sequence(sequence) })
    }

    /// Returns the lookup of [`Machine::messages_by_id`].
    pub fn messages_by_id(queue: &str, message_id: &str, after: u64) -> Lookup {
        let target = Target::Id { message_id: message_id.to_owned(), after };
        Lookup(Subject::Query { queue: queue.to_owned(), target })
    }

    /// Returns the purpose of the lookup.
    pub fn kind(&self) -> LookupKind {
        match self.0 {
            Subject::Mutation { .. } => LookupKind::Mutation,
            Subject::Publish(_) => LookupKind::Publish,
            Subject::Query { .. } => LookupKind::Query,
        }
    }
}

impl Machine {
    /// Reads the rows that a lookup would need now, and changes nothing.
    ///
    /// A read that fails only prevents the reads that depend on it. A store that fails instead of reading from disk
    /// can therefore collect several of its cache misses in one call.
    pub fn look_up(&self, store: &impl StoreRead, lookup: &Lookup) {
        match &lookup.0 {
            Subject::Mutation { queue, target, mutation } => drop(self.read_target(store, queue, target, *mutation)),
            Subject::Publish(message) => self.read_for_publish(store, message),
            Subject::Query { queue, target: Target::Sequence(sequence) } => drop(self.message(store, queue, *sequence)),
            Subject::Query { queue, target: Target::Id { message_id, after } } => {
                drop(self.messages_by_id(store, queue, message_id, *after));
            }
        }
    }

    fn read_target(
        &self,
        store: &impl StoreRead,
        queue: &str,
        target: &Target,
        mutation: Option<Mutation>,
    ) -> StoreResult<()> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(()) };
        let contents = self.state.contents(queue.id);
        let read_entry = |entry: StoreResult<Option<Entry>>| {
            if let Ok(Some(entry)) = entry {
                let (source, found) = entry.stored(queue.id);
                self.read_for_change(store, &self.state.queues[source], found, mutation);
            }
        };

        match target {
            Target::Sequence(sequence) => {
                read_entry(contents.get(store, &contents.holding_queues(), *sequence, &mut 0));
            }
            Target::Id { message_id, after } => {
                let failed = contents.failed_with_id(store, key::hash(message_id), *after);
                let mut page = contents.with_id(store, message_id, *after)?;
                page.merge(failed?);
                for &sequence in &page.sequences {
                    if page.hints.id_row(sequence).is_none() {
                        drop(message_records::find(store, queue.id, sequence));
                    }
                    read_entry(contents.get_with_hints(store, &page.hints, sequence, &mut 0));
                }
            }
        }
        Ok(())
    }

    fn read_for_publish(&self, store: &impl StoreRead, message: &PublishMessage) {
        let queues = &self.state.queues;
        let resolver = Resolver { state: Routes { queues, topology: &self.state.topology }, now_ms: self.now_ms() };
        let mut budget = LOOKUP_ROUTING_COST_MAX;
        let Ok(route) = resolver.route(message, &mut budget) else { return };

        // Even a message that is already due is compared with those that its exchange holds.
        let holding = queues.holding_queue(&message.exchange).filter(|holding| route.queues().all(|id| id != *holding));
        for queue in route.queues().chain(holding).filter_map(|id| queues.live(id)) {
            if let Ok(Some(original)) = queue.dedupe.find(store, &self.state.clock, &message.dedupe_id) {
                drop(original_state(store, queue, original));
            }
            if message.on_conflict.is_some() {
                let due_ms = Due::requested_by(message).resolve(self.now_ms(), queue.settings().default_delay_ms);
                if due_ms > self.now_ms() {
                    self.state.due.look_up_counts(store, queue.id, due_ms);
                }
                drop(self.read_conflicts(store, queue, &message.content.message_id));
            }
        }
    }

    fn read_conflicts(&self, store: &impl StoreRead, queue: &Queue, message_id: &str) -> StoreResult<()> {
        for (sequence, value) in id_index::scan_rows(store, queue, key::hash(message_id), 0, CONFLICTS_MAX)? {
            let Some(id_row) = id_index::decode_row(value)? else { continue };
            if id_row.conflict_fields.is_none() {
                drop(message_records::read_indexed(store, queue.id, sequence, &id_row));
            }
            if let Ok(Some(found)) = messages::locate_indexed(store, queue, sequence, &id_row) {
                self.read_for_change(store, queue, &found, None);
            }
        }
        Ok(())
    }

    /// Reads what it takes to mutate a message of `queue`, or to replace it if `mutation` is `None`.
    fn read_for_change(&self, store: &impl StoreRead, queue: &Queue, found: &Located, mutation: Option<Mutation>) {
        let Located { state, position, ticket } = found;
        if *state == MessageState::Scheduled {
            self.state.due.look_up_counts(store, queue.id, position.due_at_ms);
        }
        if let Some(Mutation::Reschedule(to)) = mutation {
            self.state.due.look_up_counts(store, queue.id, to.due_ms(self.now_ms()));
        }

        if ticket.group != 0 {
            drop(store.get(Table::Groups, &key::group(queue.id, ticket.group)));
        }
        if ticket.shared_body != 0 {
            drop(store.get(Table::BodyShares, &key::id(ticket.shared_body)));
        }
        if ticket.has_failed {
            drop(store.get(Table::LastFailures, &key::message(queue.id, position.sequence)));
        }
        if self.state.meta.row().tracked_ids > 0 {
            drop(versions::read(store, ticket.message_id));
        }

        if reads_record(queue, found, mutation)
            && let Ok(Some(record)) = message_records::read(store, queue.id, position.sequence, ticket)
        {
            queue.dedupe.look_up_rows(store, &record.dedupe_id);
        }
    }
}

/// Returns whether a change is likely to read the record of a message.
fn reads_record(queue: &Queue, found: &Located, mutation: Option<Mutation>) -> bool {
    let ticket = &found.ticket;
    let is_removal_reading = ticket.dedupe() != DedupeKind::None || queue.repeats_id_in_history(ticket);
    match mutation {
        _ if found.state.is_parked() => true,
        Some(Mutation::Recall(_)) => is_removal_reading,
        Some(Mutation::Reschedule(_)) => ticket.expires_at_ms != 0,
        Some(Mutation::ExpireNow(_)) => is_removal_reading || queue.settings().dead_letter.is_some(),
        Some(Mutation::Retry(_)) => true,
        None => is_removal_reading || ticket.expires_at_ms != 0,
    }
}
