//! What is done with entries and rows that somebody tampered with, by property tests and by `tests/fuzz`.

use bytes::Bytes;
use dwell_hostile_bytes::Bound;
use dwell_machine::*;

pub const STATES: [MessageState; 3] = [MessageState::Scheduled, MessageState::Ready, MessageState::Leased];

/// A message takes the most room of what may be repeated in an entry, with the texts that it shares with others there.
pub fn entry_bound() -> Bound {
    let message = size_of::<PublishMessage>() + SHARED_TEXT_BYTES_MAX;
    Bound::elements(message.max(size_of::<Envelope>() + size_of::<Command>()))
}

/// Returns each store twice: as an earlier version left it, and after an upgrade to the current command format.
pub fn before_and_after_upgrade(stores: &[MemoryStore]) -> Result<Vec<MemoryStore>, StoreError> {
    let mut upgraded = stores.to_vec();
    for store in &mut upgraded {
        let mut machine = Machine::open(store)?;
        machine.apply(store, machine.now_ms(), vec![Command::adopt_current_format()])?;
    }
    Ok([stores, &upgraded].concat())
}

pub fn page(queue: &str, state: MessageState, cursor: &Bytes, limit: usize) -> Browse {
    let (queue, cursor) = (queue.to_owned(), cursor.clone());
    Browse { queue, state, filter: Filter::default(), cursor, limit, with_bodies: limit > 1 }
}

/// Asks for everything that people are shown.
pub fn look_around(machine: &Machine, store: &MemoryStore) -> Result<(), StoreError> {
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
        machine.forecast(store, &queue.name, machine.now_ms(), &[0, 60_000, u64::MAX])?;
    }
    Ok(())
}
