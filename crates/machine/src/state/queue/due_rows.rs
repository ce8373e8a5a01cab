//! The rows of a queue's scheduled messages.
//!
//! Messages are released in the order of their positions, so one position, the *watermark*, separates the released rows
//! of [`Table::Due`] from the scheduled ones. Most releases only advance it. It cannot move back while rows are behind it.
//! A message that is scheduled behind it meanwhile, as after the clock has been set back, is stored in [`Table::Overdue`].

use crate::record::{DueRecord, QueueKind, QueueRecord, Ticket};
use crate::store::{Position, ReadExt, RowKey, Store, StoreRead, StoreResult, Table, Value, key};

/// A queue's scheduled messages. All positions are [ranked](Position::ranked). Changes go through
/// [`DueIndex`](crate::state::DueIndex).
#[derive(Debug)]
pub(crate) struct DueRows {
    queue_id: u64,
    row: DueRecord,
    is_holding: bool,
}

impl DueRows {
    pub(super) fn restore(queue_id: u64, queue: &QueueRecord) -> DueRows {
        DueRows {
            queue_id,
            row: queue.due.as_deref().cloned().unwrap_or_default(),
            is_holding: queue.kind() == QueueKind::Holding,
        }
    }

    pub(super) fn record(&self) -> Option<Box<DueRecord>> {
        (self.watermark() != Position::MIN || !self.row.counts.is_empty()).then(|| Box::new(self.row.clone()))
    }

    #[inline]
    pub fn watermark(&self) -> Position {
        Position { due_at_ms: self.row.watermark_ms, sequence: self.row.watermark_sequence }
    }

    /// Returns the priority in a message's key. A holding queue uses only one, because it dispatches nothing, and scans
    /// merge many such queues.
    #[inline]
    pub fn key_priority(&self, priority: u32) -> u8 {
        if self.is_holding { 0 } else { key::priority(priority) }
    }

    /// Returns whether the watermark can pass a message. A holding queue's rows cannot become ready there, because their
    /// keys lack the priority.
    #[inline]
    pub fn can_release_in_place(&self, position: Position, ticket: &Ticket) -> bool {
        self.is_holding == ticket.routes_due && position >= self.watermark()
    }

    /// Returns the [priorities](Self::key_priority) that have scheduled messages.
    pub fn priorities(&self) -> impl Iterator<Item = u8> {
        self.row.counts.keys().copied().map(key::priority)
    }

    pub(super) fn count_rows(&self) -> u64 {
        self.row.counts.values().sum()
    }

    /// Returns the ticket of the message that is scheduled at `position`.
    pub fn get(&self, store: &impl StoreRead, priority: u32, position: Position) -> StoreResult<Option<Ticket>> {
        match self.table(position) {
            Table::Overdue if self.row.overdue == 0 => Ok(None),
            table => store.get_record(table, &self.key(priority, position)),
        }
    }

    /// Reads up to `limit` scheduled messages of one priority, in due order.
    pub fn scan(
        &self,
        store: &impl StoreRead,
        priority: u8,
        from: Position,
        until: Position,
        limit: usize,
    ) -> StoreResult<Vec<(RowKey, Value)>> {
        let at = |position| key::ready(self.queue_id, priority, position);
        let scan_due = |limit| store.scan(Table::Due, &at(from.max(self.watermark())), &at(until), limit);
        if self.row.overdue == 0 {
            return scan_due(limit);
        }
        let mut rows = store.scan(Table::Overdue, &at(from), &at(until), limit)?;
        rows.extend(scan_due(limit - rows.len())?);
        Ok(rows)
    }

    #[inline]
    pub(in crate::state) fn insert(&mut self, store: &mut impl Store, position: Position, ticket: Ticket) {
        store.put(self.table(position), &self.key(ticket.priority, position), ticket);
        self.count(ticket.priority, position, 1);
    }

    pub(in crate::state) fn remove(&mut self, store: &mut impl Store, priority: u32, position: Position) {
        store.delete(self.table(position), &self.key(priority, position));
        self.count(priority, position, -1);
    }

    /// Advances the watermark past the first scheduled message, which must not be behind it.
    #[inline]
    pub(in crate::state) fn release_in_place(&mut self, priority: u32, position: Position) {
        self.count(priority, position, -1);
        self.set_watermark(position.successor());
    }

    /// Moves the watermark back, unless messages are scheduled behind it. No released rows may remain.
    pub(in crate::state) fn rewind(&mut self, position: Position) {
        if self.row.overdue == 0 {
            self.set_watermark(position);
        }
    }

    fn set_watermark(&mut self, position: Position) {
        self.row.watermark_ms = position.due_at_ms;
        self.row.watermark_sequence = position.sequence;
    }

    #[inline]
    fn count(&mut self, priority: u32, position: Position, by: i64) {
        if self.table(position) == Table::Overdue {
            self.row.overdue = self.row.overdue.saturating_add_signed(by);
        }
        let priority = self.key_priority(priority).into();
        let count = self.row.counts.entry(priority).or_default();
        *count = count.saturating_add_signed(by);
        if *count == 0 {
            self.row.counts.remove(&priority);
        }
    }

    #[inline]
    fn table(&self, position: Position) -> Table {
        if position < self.watermark() { Table::Overdue } else { Table::Due }
    }

    #[inline]
    fn key(&self, priority: u32, position: Position) -> [u8; 25] {
        key::ready(self.queue_id, self.key_priority(priority), position)
    }
}
