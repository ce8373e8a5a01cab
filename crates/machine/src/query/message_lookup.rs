//! Looks up messages by sequence number or by message ID.

use std::sync::Arc;

use bytes::Bytes;

use super::machine::Machine;
use crate::record::MessageRecord;
use crate::state::last_failures::{self, LastFailure};
use crate::state::{Entry, IdPage, Located, MessageState, Queue, message_records, messages};
use crate::store::{StoreRead, StoreResult, key};

/// The size limit for a page of results, counting message bodies and headers. Many clients reject responses larger than
/// 4 MiB.
pub(crate) const PAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A read-only view of a message.
#[derive(Debug, Clone, PartialEq)]
pub struct MessageView {
    /// The message's sequence number.
    pub sequence: u64,
    /// The message's current state.
    pub state: MessageState,
    /// The stored message. The body is included only if it was requested.
    pub record: MessageRecord,
    /// The size of the body, in bytes.
    pub body_bytes: u64,
    /// The number of failed delivery attempts so far.
    pub delivery_count: u32,
    /// The time at which the message becomes or became ready.
    pub due_at_ms: u64,
    /// The time at which the message expires, or 0 if it never does.
    pub expires_at_ms: u64,
    /// The time at which the lease expires, or 0 if the message is not leased or its lease has no deadline.
    pub lease_deadline_ms: u64,
    /// The ID of the consumer that holds the lease. Empty if the message is not leased or was fetched by a receive
    /// request.
    pub consumer_id: String,
    /// The failure that explains the message's state, if any.
    pub last_failure: Option<LastFailure>,
}

/// The result of looking up a message ID in a queue.
#[derive(Debug, Clone, PartialEq)]
pub struct Found {
    /// The matching messages, oldest first.
    pub messages: Vec<MessageView>,
    /// Whether more messages follow the last one returned.
    pub has_more: bool,
}

impl Machine {
    /// Returns a message, including its body. Returns `None` if the message or the queue does not exist.
    pub fn message(&self, store: &impl StoreRead, queue: &str, sequence: u64) -> StoreResult<Option<MessageView>> {
        let Some(queue) = self.state.queues.find(queue) else { return Ok(None) };
        let contents = self.state.contents(queue.id);
        let entry = contents.get(store, &contents.holding_queues(), sequence, &mut 0)?;
        entry.map_or(Ok(None), |entry| self.entry_view(store, queue, entry, true))
    }

    /// Returns the messages that have the given message ID, including their bodies, oldest first. Returns `None` if the
    /// queue does not exist.
    ///
    /// The results start after the sequence number `after`. One call returns at most
    /// [`MUTATE_HANDLES_MAX`](crate::limits::MUTATE_HANDLES_MAX) messages, or fewer if they are large.
    pub fn messages_by_id(
        &self,
        store: &impl StoreRead,
        queue: &str,
        message_id: &str,
        after: u64,
    ) -> StoreResult<Option<Found>> {
        let Ok(queue_id) = self.state.queues.resolve(queue) else { return Ok(None) };
        let contents = self.state.contents(queue_id);
        let mut page = contents.with_id(store, message_id, after)?;
        page.merge(contents.failed_with_id(store, key::hash(message_id), after)?);
        let IdPage { sequences, mut entries, hints, has_more, .. } = page;
        let mut messages = Vec::new();
        let mut bytes = 0;
        for sequence in sequences {
            if bytes > PAGE_BYTES_MAX {
                return Ok(Some(Found { messages, has_more: true }));
            }
            let entry = match entries.remove(&sequence) {
                None => contents.get_with_hints(store, &hints, sequence, &mut 0)?,
                held => held,
            };
            let Some(entry) = entry else { continue };
            let view = self.entry_view(store, contents.queue(), entry, true)?;
            let Some(view) = view.filter(|view| view.record.content.message_id == message_id) else { continue };
            bytes += view.record.size();
            messages.push(view);
        }
        Ok(Some(Found { messages, has_more }))
    }

    /// Returns the view of a message as `queue` shows it.
    pub(super) fn entry_view(
        &self,
        store: &impl StoreRead,
        queue: &Queue,
        entry: Entry,
        with_body: bool,
    ) -> StoreResult<Option<MessageView>> {
        let held = match entry {
            Entry::Own(found) => return self.message_view(store, queue, found, with_body),
            Entry::Held(held) => held,
        };
        let found = held.seen_from(queue);
        let priority = found.ticket.priority;
        let mut view = self.message_view(store, &self.state.queues[held.holding], found, with_body)?;
        if let Some(MessageView { record, .. }) = &mut view {
            record.priority = priority;
            record.content.headers = held.row.content.headers;
        }
        Ok(view.map(|view| MessageView { last_failure: None, ..view }))
    }

    pub(super) fn message_view(
        &self,
        store: &impl StoreRead,
        queue: &Queue,
        Located { state, position, ticket }: Located,
        with_body: bool,
    ) -> StoreResult<Option<MessageView>> {
        let mut record = message_records::read(store, queue.id, position.sequence, &ticket)?;
        if with_body {
            record = message_records::with_body(store, record)?;
        }
        let Some(mut record) = record.map(Arc::unwrap_or_clone) else {
            return Ok(None);
        };
        record.rank_offset = ticket.rank_offset;
        if !with_body {
            record.content.body = Bytes::new();
            record.shared_body = 0;
        }
        let last_failure = last_failures::read(store, queue, &Located { state, position, ticket }, &record)?;
        // The stored history of a retained or failed message does not include its latest death yet.
        if state.is_parked()
            && let Some(row) = messages::read_parked(store, queue, position.sequence)?
            && !row.is_routed
        {
            record.push_death(row.history_entry(&queue.name, &record, position.due_at_ms));
        }
        let lease = queue.leases.get(position.sequence);
        let consumer = lease.and_then(|lease| self.state.consumers.get(lease.consumer));
        Ok(Some(MessageView {
            sequence: position.sequence,
            state,
            record,
            body_bytes: ticket.bytes,
            last_failure,
            delivery_count: ticket.delivery_count,
            due_at_ms: position.due_at_ms,
            expires_at_ms: ticket.expires_at_ms,
            lease_deadline_ms: lease.map_or(0, |lease| self.state.clock.deadline_in_cluster_time(lease.deadline_ms)),
            consumer_id: consumer.map(|consumer| consumer.row.consumer_id.clone()).unwrap_or_default(),
        }))
    }
}
