//! A queue's failed messages: their rows, their order, their counts and the timer that drops them.

use bytes::Bytes;

use crate::command::FailedSettings;
use crate::limits::FAILED_OVERHEAD_BYTES;
use crate::record::{DeathRecord, FailedRecord};
use crate::state::clock::Clock;
use crate::state::timers::Timers;
use crate::store::{Position, Store, StoreResult, Table, Timer, TimerKind, WriteExt, key};

/// The failed messages of one queue.
#[derive(Debug)]
pub(crate) struct FailedIndex {
    queue_id: u64,
    row: FailedRecord,
}

impl FailedIndex {
    pub(super) fn restore(queue_id: u64, row: FailedRecord) -> FailedIndex {
        FailedIndex { queue_id, row }
    }

    pub fn row(&self) -> &FailedRecord {
        &self.row
    }

    pub(super) fn insert(&mut self, store: &mut impl Store, clock: &Clock, sequence: u64, death: &DeathRecord) {
        store.put_record(Table::Failed, &key::message(self.queue_id, sequence), death);
        store.put(Table::FailedOrder, &self.order_key(sequence, death), Bytes::new());
        if self.row.count == 0 {
            self.row.oldest_ms = clock.elapsed_ms();
        }
        self.row.count += 1;
        self.row.bytes += death.size();
        self.row.stored_bytes += death.size() + FAILED_OVERHEAD_BYTES;
    }

    pub(super) fn remove(&mut self, store: &mut impl Store, sequence: u64, death: &DeathRecord) -> StoreResult<()> {
        store.delete(Table::Failed, &key::message(self.queue_id, sequence));
        store.delete(Table::FailedOrder, &self.order_key(sequence, death));
        self.row.count -= 1;
        self.row.bytes -= death.size();
        self.row.stored_bytes -= death.size() + FAILED_OVERHEAD_BYTES;
        if self.row.count == 0 {
            self.cancel_timer(store)?;
            self.row = FailedRecord::default();
        }
        Ok(())
    }

    /// Records that no message failed before `at_ms`.
    pub fn advance(&mut self, at_ms: u64) {
        self.row.oldest_ms = at_ms;
    }

    /// Returns a lower bound on the time until a message must be dropped, or `None` if there are none.
    pub fn wait_ms(&self, settings: FailedSettings, now_ms: u64) -> Option<u64> {
        let left_ms = self.row.oldest_ms.saturating_add(settings.effective_retention_ms()).saturating_sub(now_ms);
        (self.row.count > 0).then_some(if self.row.stored_bytes > settings.effective_bytes_max() { 0 } else { left_ms })
    }

    pub fn wake(&mut self, store: &mut impl Store, timers: &mut Timers, clock: &Clock, in_ms: u64) -> StoreResult<()> {
        self.row.timer_ms = timers.wake_within(store, clock, self.timer(), in_ms)?;
        Ok(())
    }

    pub fn cancel_timer(&mut self, store: &mut impl Store) -> StoreResult<()> {
        Timers::cancel_window(store, self.timer())?;
        self.row.timer_ms = 0;
        Ok(())
    }

    fn order_key(&self, sequence: u64, death: &DeathRecord) -> [u8; 24] {
        key::due(self.queue_id, Position { due_at_ms: death.failed_at_ms.unwrap_or(0), sequence })
    }

    fn timer(&self) -> Timer {
        Timer { at_ms: self.row.timer_ms, kind: TimerKind::Failed, queue: self.queue_id, sequence: 0 }
    }
}
