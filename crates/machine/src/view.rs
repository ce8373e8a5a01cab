//! What the machine shows to people.

use std::sync::Arc;

use bytes::Bytes;

use crate::body::{read_message, read_row};
use crate::command::{Binding, ExchangeKind, QueueSettings, ScheduleDefinition};
use crate::key::{self, Position};
use crate::limits::REVISE_HANDLES_MAX;
use crate::machine::{Machine, malformed};
use crate::record::{Counts, FiringRecord, MessageRecord, Ticket, Totals};
use crate::revise::locate;
use crate::schedule::Schedule;
use crate::state::Queue;
use crate::store::{Store, StoreError, StoreRead, Table};
use crate::topology::Exchange;

/// A page ends when it holds this many bytes of bodies and headers: many clients take no responses over 4 MiB.
pub(crate) const PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// How often [`Machine::ready_since`] reads rows: each time some 64 of them.
const READY_READS_MAX: usize = 100;

/// A queue as it is shown to people.
#[derive(Debug, Clone, PartialEq)]
pub struct QueueView {
    /// Never used again for another queue.
    pub id: u64,
    /// Unique among the queues that exist.
    pub name: String,
    /// With defaults filled in.
    pub settings: QueueSettings,
    /// Messages by state.
    pub counts: Counts,
    /// What happened since the queue was declared.
    pub totals: Totals,
    /// Attached or within their session timeout.
    pub consumers: u64,
    /// Machine time of the declaration.
    pub created_at_ms: u64,
    /// The user who declared it; empty: nobody was told apart.
    pub owner: String,
    /// See [`crate::DeclareQueue::declared_with`].
    pub declared_with: String,
    /// See [`crate::Attach::keeper`].
    pub keeper: Option<Keeper>,
}

/// Where a queue's keeper is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keeper {
    /// It has a stream.
    Attached,
    /// It has none: unless it comes back within its session timeout, the queue goes.
    Away,
}

/// An exchange as it is shown to people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExchangeView {
    /// Unique among the exchanges that exist.
    pub name: String,
    /// How it routes.
    pub kind: ExchangeKind,
    /// Gets what it routes nowhere; empty: none.
    pub alternate: String,
    /// Bindings from it.
    pub bindings: u64,
    /// Machine time of the declaration.
    pub created_at_ms: u64,
    /// The user who declared it; empty: nobody was told apart.
    pub owner: String,
    /// It goes with the last binding from it.
    pub auto_delete: bool,
    /// Nobody may publish to it.
    pub internal: bool,
    /// See [`crate::DeclareExchange::routes_when_due`].
    pub routes_when_due: bool,
    /// See [`crate::DeclareQueue::declared_with`].
    pub declared_with: String,
}

/// A schedule as it is shown to people.
#[derive(Debug, Clone, PartialEq)]
pub struct ScheduleView {
    /// Unique among the schedules that exist.
    pub name: String,
    /// With defaults filled in.
    pub definition: ScheduleDefinition,
    /// It does not fire until it is resumed.
    pub paused: bool,
    /// 0: there is none any more, or it is paused.
    pub next_due_ms: u64,
    /// Due times of definitions before, whose firings are still to come.
    pub held_due_ms: Vec<u64>,
    /// How often it fired.
    pub fired: u64,
    /// How often it skipped due times that were missed.
    pub skipped: u64,
    /// Machine time of the declaration.
    pub created_at_ms: u64,
    /// The user who declared it last; empty: nobody was told apart.
    pub owner: String,
    /// The last firings, the newest last.
    pub history: Vec<FiringRecord>,
    /// The next due times.
    pub upcoming: Vec<u64>,
}

/// Where a message stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageState {
    /// It waits for its due time.
    Scheduled,
    /// It waits for a consumer.
    Ready,
    /// A consumer has it.
    Leased,
}

/// A message as it is shown to people.
#[derive(Debug, Clone, PartialEq)]
pub struct MessageView {
    /// Its handle's.
    pub sequence: u64,
    /// Where it stands.
    pub state: MessageState,
    /// The message itself; with its body only if that was asked for.
    pub record: MessageRecord,
    /// Size of its body.
    pub body_bytes: u64,
    /// How often it came back.
    pub delivery_count: u32,
    /// When it becomes, or became, ready.
    pub ready_at_ms: u64,
    /// When it expires; 0: never.
    pub expires_at_ms: u64,
    /// When its lease times out; 0: it is not leased.
    pub lease_deadline_ms: u64,
    /// Who has it; empty: nobody, or a receive call.
    pub consumer_id: String,
}

/// Messages of a queue with the same message id.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// The oldest first.
    pub messages: Vec<MessageView>,
    /// There are more, after the last of these.
    pub has_more: bool,
}

/// A message that was found, and what is known of it besides its row.
pub(crate) struct Standing {
    pub state: MessageState,
    pub position: Position,
    pub ticket: Ticket,
    pub deadline_ms: u64,
    pub consumer: u64,
}

impl MessageView {
    /// About how much it adds to a page.
    pub(crate) fn bytes(&self) -> usize {
        self.record.content.size()
    }
}

impl Machine {
    pub(crate) fn view_of(&self, queue: &Queue) -> QueueView {
        let keeper = self.consumers.get(&queue.keeper);
        QueueView {
            id: queue.id,
            name: queue.name.clone(),
            settings: queue.settings.clone(),
            counts: queue.counts,
            totals: queue.totals,
            consumers: queue.taker_count(),
            created_at_ms: queue.created_at_ms,
            owner: queue.owner.name().to_owned(),
            declared_with: queue.declared_with.clone(),
            keeper: keeper.map(|keeper| if keeper.is_attached() { Keeper::Attached } else { Keeper::Away }),
        }
    }
}

impl ExchangeView {
    fn of(exchange: &Exchange) -> ExchangeView {
        let declaration = &exchange.record.declaration;
        ExchangeView {
            name: declaration.exchange.clone(),
            kind: declaration.kind(),
            alternate: declaration.alternate.clone(),
            bindings: exchange.bindings.len() as u64,
            created_at_ms: exchange.record.created_at_ms,
            owner: declaration.owner.clone(),
            auto_delete: declaration.auto_delete,
            internal: declaration.internal,
            routes_when_due: declaration.routes_when_due,
            declared_with: declaration.declared_with.clone(),
        }
    }
}

impl ScheduleView {
    fn of(schedule: &Schedule, next_due_ms: u64) -> ScheduleView {
        let row = &schedule.row;
        ScheduleView {
            name: row.name.clone(),
            definition: row.definition.clone(),
            paused: row.paused,
            next_due_ms,
            held_due_ms: row.held.iter().map(|held| held.due_ms).collect(),
            fired: row.fired,
            skipped: row.skipped,
            created_at_ms: row.created_at_ms,
            owner: row.owner.clone(),
            history: Vec::new(),
            upcoming: Vec::new(),
        }
    }
}

impl Machine {
    /// An exchange by name.
    pub fn exchange(&self, name: &str) -> Option<ExchangeView> {
        self.topology.find(name).and_then(|id| self.topology.exchanges.get(&id)).map(ExchangeView::of)
    }

    /// Up to `limit` exchanges whose names begin with `prefix`, by name, after the name `after`.
    pub fn exchanges(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<ExchangeView> {
        let ids = crate::machine::named(&self.topology.names, prefix, after);
        ids.filter_map(|id| self.topology.exchanges.get(&id).map(ExchangeView::of)).take(limit).collect()
    }

    /// The bindings of one exchange or of all, with ids greater than `after`, in the order of those. `None`: there is no such
    /// exchange.
    pub fn bindings<'m>(
        &'m self,
        exchange: Option<&str>,
        after: u64,
    ) -> Option<impl Iterator<Item = (u64, &'m Binding)> + use<'m>> {
        let from = after.saturating_add(1);
        let ids: Box<dyn Iterator<Item = &u64>> = match exchange {
            None => Box::new(self.topology.bindings.range(from..).map(|(id, _)| id)),
            Some(name) => Box::new(self.topology.exchanges.get(&self.topology.find(name)?)?.bindings.range(from..)),
        };
        Some(ids.filter_map(|id| Some((*id, &self.topology.bindings.get(id)?.binding))))
    }

    /// The first `limit` queues, by name, and since when the message that is ready for longest in each has been; 0: none is.
    /// It changes nothing but what is held in memory of the rows, and reads a bounded number of them.
    pub fn ready_since(&mut self, store: &impl Store, limit: usize) -> Result<Vec<(String, u64)>, StoreError> {
        let mut reads = READY_READS_MAX;
        let mut found = Vec::new();
        for (name, id) in self.queue_names.iter().take(limit) {
            let Some(queue) = self.queues.get_mut(id) else { continue };
            found.push((name.clone(), queue.ready_since_ms(store, &mut reads)?.unwrap_or(0)));
        }
        Ok(found)
    }

    /// A schedule by name, with its history and up to so many next due times.
    pub fn schedule(&self, name: &str, upcoming_max: usize) -> Option<ScheduleView> {
        let id = *self.schedule_names.get(name)?;
        let schedule = self.schedules.get(&id)?;
        let next_due_ms = self.next_due_of(id, schedule);
        let (history, upcoming) = (schedule.row.history.clone(), schedule.upcoming(next_due_ms, upcoming_max));
        Some(ScheduleView { history, upcoming, ..ScheduleView::of(schedule, next_due_ms) })
    }

    /// Up to `limit` schedules whose names begin with `prefix`, by name, after the name `after`, without histories and
    /// due times to come.
    pub fn schedules(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<ScheduleView> {
        let ids = crate::machine::named(&self.schedule_names, prefix, after);
        let view = |id| {
            let schedule = self.schedules.get(&id)?;
            Some(ScheduleView::of(schedule, self.next_due_of(id, schedule)))
        };
        ids.filter_map(view).take(limit).collect()
    }

    /// A message by queue and sequence, with its body. `None`: there is no such queue, or the message is gone or
    /// never was.
    pub fn message(
        &self,
        store: &impl StoreRead,
        queue: &str,
        sequence: u64,
    ) -> Result<Option<MessageView>, StoreError> {
        let Some(queue) = self.queue_names.get(queue).and_then(|id| self.queues.get(id)) else { return Ok(None) };
        match standing(store, queue, sequence)? {
            Some(standing) => self.view(store, queue.id, standing, true),
            None => Ok(None),
        }
    }

    /// The messages of a queue with this application message id, with their bodies, the oldest first: those with greater
    /// sequences than `after`, at most [`REVISE_HANDLES_MAX`], and fewer if they are large. `None`: there is no such queue.
    pub fn messages_by_id(
        &self,
        store: &impl StoreRead,
        queue: &str,
        message_id: &str,
        after: u64,
    ) -> Result<Option<Found>, StoreError> {
        let Some(queue) = self.queue_names.get(queue).and_then(|id| self.queues.get(id)) else { return Ok(None) };
        let hash = key::hash(message_id);
        let from = key::message_id(queue.id, hash, after.saturating_add(1));
        let until = key::message_id(queue.id, hash, u64::MAX);
        let mut rows = store.scan(Table::MessageIds, &from, &until, REVISE_HANDLES_MAX + 1)?;
        let mut found = Found { messages: Vec::new(), has_more: rows.len() > REVISE_HANDLES_MAX };
        rows.truncate(REVISE_HANDLES_MAX);
        let mut bytes = 0;
        for (row_key, _) in rows {
            let (_, sequence) = key::parse_triple(&row_key).ok_or_else(|| malformed(Table::MessageIds, &row_key))?;
            if bytes > PAGE_BYTES_MAX {
                found.has_more = true;
                break;
            }
            let Some(standing) = standing(store, queue, sequence)? else { continue };
            let view = self.view(store, queue.id, standing, true)?;
            // Another id may have the same hash.
            let Some(view) = view.filter(|view| view.record.content.message_id == message_id) else { continue };
            bytes += view.bytes();
            found.messages.push(view);
        }
        Ok(Some(found))
    }

    pub(crate) fn view(
        &self,
        store: &impl StoreRead,
        queue_id: u64,
        standing: Standing,
        with_body: bool,
    ) -> Result<Option<MessageView>, StoreError> {
        let Standing { state, position, ticket, deadline_ms, consumer } = standing;
        let record = if with_body {
            read_message(store, queue_id, position.sequence)?
        } else {
            read_row(store, queue_id, position.sequence)?
        };
        let Some(record) = record else { return Ok(None) };
        let mut record = Arc::unwrap_or_clone(record);
        if !with_body {
            record.content.body = Bytes::new();
            record.shared_body = 0;
        }
        Ok(Some(MessageView {
            sequence: position.sequence,
            state,
            record,
            body_bytes: ticket.bytes,
            delivery_count: ticket.delivery_count,
            ready_at_ms: position.ready_at_ms,
            expires_at_ms: ticket.expires_at_ms,
            lease_deadline_ms: if deadline_ms == 0 { 0 } else { self.to_wall(deadline_ms) },
            consumer_id: self.consumers.get(&consumer).map(|of| of.consumer_id.clone()).unwrap_or_default(),
        }))
    }
}

/// A message that a consumer has. `None`: nobody has it.
pub(crate) fn leased(queue: &Queue, sequence: u64) -> Option<Standing> {
    queue.leases.get(&sequence).map(|lease| Standing {
        state: MessageState::Leased,
        position: Position { ready_at_ms: lease.ready_at_ms, sequence },
        ticket: lease.ticket,
        deadline_ms: lease.deadline_ms,
        consumer: lease.consumer,
    })
}

/// Where a message stands. `None`: it is gone.
fn standing(store: &impl StoreRead, queue: &Queue, sequence: u64) -> Result<Option<Standing>, StoreError> {
    if let Some(standing) = leased(queue, sequence) {
        return Ok(Some(standing));
    }
    let located = locate(store, queue.id, sequence)?;
    Ok(located.map(|located| Standing {
        state: if located.is_scheduled { MessageState::Scheduled } else { MessageState::Ready },
        position: located.position,
        ticket: located.ticket,
        deadline_ms: 0,
        consumer: 0,
    }))
}
