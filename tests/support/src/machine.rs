//! Helpers that exercise a state machine after it has applied malformed log entries or loaded malformed data.

use bytes::Bytes;
use dwell_machine::*;

use crate::decoding::Bound;

/// The message states that a browse request can select.
pub const STATES: [MessageState; 5] =
    [MessageState::Scheduled, MessageState::Ready, MessageState::Leased, MessageState::Retained, MessageState::Failed];

/// Returns the memory limit for decoding a log entry. The worst case is an entry full of published messages. They share
/// strings in the encoded entry, but each decoded message gets its own copy.
pub fn entry_bound() -> Bound {
    let message = size_of::<PublishMessage>() + SHARED_TEXT_BYTES_MAX;
    Bound::elements(message.max(size_of::<Envelope>() + size_of::<Command>()))
}

/// Returns an unfiltered request for one page of messages.
pub fn page(queue: &str, state: MessageState, cursor: &Bytes, limit: usize) -> Browse {
    let queue = queue.to_owned();
    let cursor = cursor.clone();
    Browse { queue, state, filter: Filter::default(), cursor, limit, with_bodies: limit > 1 }
}

/// Runs the read-only queries over all queues, exchanges and schedules.
pub fn run_all_queries(machine: &Machine, store: &MemoryStore) -> Result<(), StoreError> {
    machine.usage();
    machine.exchanges("", None, 100);
    machine.bindings(None, 0).map(Iterator::count);
    for schedule in machine.schedules("", None, 100) {
        machine.schedule(&schedule.name, 10);
    }
    for queue in machine.queues("", None, 100) {
        for state in STATES {
            if let Ok(page) = machine.browse(store, &page(&queue.name, state, &Bytes::new(), 100))? {
                for message in page.messages {
                    machine.message(store, &queue.name, message.sequence)?;
                    machine.messages_by_id(store, &queue.name, &message.record.content.message_id, 0)?;
                }
            }
        }
        machine.history(store, &queue.name, HistorySubject::Sequence(1), None)?;
        machine.forecast(store, &queue.name, machine.now_ms(), &[0, 60_000, u64::MAX])?;
    }
    Ok(())
}
