//! Reads the records of due messages in batches, for delayed exchanges and dead-lettering, which route them one by one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::message_records;
use crate::record::{MessageRecord, Ticket};
use crate::store::{RecordKey, RowKey, StoreRead, StoreResult, Table, Value};

/// The maximum number of rows in a batch.
const BATCH_MAX: usize = 128;
/// The number of messages that are looked up individually, because a seek costs several lookups.
const LOOKUPS: usize = 4;

/// The records that one log entry has read ahead, by queue ID. Records are immutable, so they cannot become stale.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead(BTreeMap<u64, Window>);

#[derive(Debug, Default)]
struct Window {
    rows: std::vec::IntoIter<(RowKey, Value)>,
    /// The number of reads since a row was last read in vain. A batch is no larger, which bounds the waste.
    streak: usize,
}

impl ReadAhead {
    /// Like [`message_records::read`], for a message that exists. Reads ahead up to the due time `now_ms`.
    pub fn read(
        &mut self,
        store: &impl StoreRead,
        queue: u64,
        sequence: u64,
        ticket: &Ticket,
        now_ms: u64,
    ) -> StoreResult<Option<Arc<MessageRecord>>> {
        if ticket.key_due_ms != 0 && !ticket.moved {
            let window = self.0.entry(queue).or_default();
            let wanted = RecordKey { queue, due_ms: ticket.key_due_ms, sequence }.encode();
            window.streak += 1;
            if window.rows.len() == 0 && window.streak > LOOKUPS {
                let until = RecordKey { queue, due_ms: now_ms.saturating_add(1), sequence: 0 }.encode();
                window.rows = store.scan(Table::Messages, &wanted, &until, window.streak.min(BATCH_MAX))?.into_iter();
            }
            match window.rows.next() {
                Some((row_key, value)) if row_key == wanted => return message_records::decode_shared(value).map(Some),
                Some(_) => *window = Window::default(),
                None => {}
            }
        }
        message_records::read(store, queue, sequence, ticket)
    }
}
