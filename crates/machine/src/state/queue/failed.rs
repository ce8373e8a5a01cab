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

    /// Returns the limits that apply to the oldest message. A limit that is no longer set falls back to its default, but
    /// that must not drop the messages that were kept under the former limit.
    pub fn limits(&self, settings: Option<FailedSettings>) -> FailedSettings {
        let settings = settings.unwrap_or_default();
        let former =
            self.row.former_limits.filter(|_| self.row.oldest_ms <= self.row.changed_at_ms).unwrap_or_default();
        let or_former = |set: u64, default: u64, former: u64| if set == 0 { default.max(former) } else { set };
        FailedSettings {
            retention_ms: or_former(settings.retention_ms, settings.effective_retention_ms(), former.retention_ms),
            bytes_max: or_former(settings.bytes_max, settings.effective_bytes_max(), former.bytes_max),
            ..settings
        }
    }

    /// Records that the settings have just changed from `before`.
    pub fn on_settings_changed(&mut self, clock: &Clock, before: Option<FailedSettings>) {
        if self.row.count > 0 {
            self.row.former_limits = Some(self.limits(before));
            self.row.changed_at_ms = clock.elapsed_ms();
        }
    }

    /// Returns whether a message alone exceeds the size limit.
    pub fn is_oversized(&self, settings: Option<FailedSettings>, death: &DeathRecord) -> bool {
        death.size() + FAILED_OVERHEAD_BYTES > self.limits(settings).bytes_max
    }

    /// Returns a lower bound on the time until a message must be dropped, or `None` if there are none.
    pub fn wait_ms(&self, settings: Option<FailedSettings>, now_ms: u64) -> Option<u64> {
        let limits = self.limits(settings);
        let left_ms = self.row.oldest_ms.saturating_add(limits.retention_ms).saturating_sub(now_ms);
        (self.row.count > 0).then_some(if self.row.stored_bytes > limits.bytes_max { 0 } else { left_ms })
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
