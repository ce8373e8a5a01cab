//! Durable timers, ordered by due time.
//!
//! A timer is based on either cluster time or elapsed time. An administrator can set cluster time, whereas elapsed time
//! is monotonic. A monotonic timer is called a *window*. Both kinds of timer are stored in [`Table::Timers`] until an
//! administrator first sets cluster time. The monotonic timers are then migrated to [`Table::Windows`] in batches.

use bytes::Bytes;

use super::clock::Clock;
use crate::limits::{DEDUPE_WINDOW_MS_MAX, MOVE_STEP_MAX};
use crate::record::{ExpiryRecord, MetaRecord, Ticket, encode};
use crate::store::{Position, Store, StoreRead, StoreResult, Table, Timer, Value, WriteExt, key, malformed};

/// The timer tables and their scan positions.
#[derive(Debug)]
pub(crate) struct Timers {
    main: TimerTable,
    /// The separate table for monotonic timers. `None` until an administrator first sets cluster time.
    windows: Option<TimerTable>,
    /// The position that the timer scan had reached before the clock was set back. A timer with a lower key may have
    /// fired already, even if its due time is now in the future. Empty if there are no such timers.
    fired_below: Bytes,
    /// The key at which to resume migrating timers to [`Table::Windows`]. Empty if no migration is in progress.
    migrate_from: Bytes,
    migrate_until_ms: u64,
}

/// A timer that was read from the store.
pub(crate) struct TimerRow {
    pub timer: Timer,
    pub table: Table,
    pub value: Value,
}

impl TimerRow {
    /// Returns the timer with its deadline in cluster time. Timers fire in the order of this value.
    pub fn in_cluster_time(&self, clock: &Clock) -> Timer {
        match self.table {
            Table::Windows => Timer { at_ms: clock.to_cluster_time(self.timer.at_ms), ..self.timer },
            _ => self.timer,
        }
    }
}

#[derive(Debug)]
struct TimerTable {
    table: Table,
    /// A lower bound on the table's keys. Scans start here to skip tombstones.
    floor: Bytes,
    /// A lower bound on the due time of the earliest timer.
    next_ms: Option<u64>,
}

impl TimerTable {
    fn new(table: Table, floor: Bytes) -> TimerTable {
        TimerTable { table, floor, next_ms: None }
    }

    fn lower_next(&mut self, at_ms: u64) {
        self.next_ms = Some(self.next_ms.map_or(at_ms, |next_ms| next_ms.min(at_ms)));
    }

    fn is_due(&self, now_ms: u64) -> bool {
        self.next_ms.is_some_and(|next_ms| next_ms <= now_ms)
    }

    fn due(&self, store: &impl StoreRead, now_ms: u64, limit: usize) -> StoreResult<Vec<TimerRow>> {
        if !self.is_due(now_ms) {
            return Ok(Vec::new());
        }
        self.scan(store, &self.floor, &key::timers_from(now_ms.saturating_add(1)), limit)
    }

    fn refresh(&mut self, store: &impl StoreRead) -> StoreResult<()> {
        self.next_ms = self.scan(store, &self.floor, &key::TIMERS_END, 1)?.first().map(|row| row.timer.at_ms);
        Ok(())
    }

    fn scan(&self, store: &impl StoreRead, from: &[u8], to: &[u8], limit: usize) -> StoreResult<Vec<TimerRow>> {
        let rows = store.scan(self.table, from, to, limit)?;
        let mut timers = Vec::with_capacity(rows.len());
        for (row_key, value) in rows {
            let timer = Timer::parse(&row_key).ok_or_else(|| malformed(self.table, &row_key))?;
            timers.push(TimerRow { timer, table: self.table, value });
        }
        Ok(timers)
    }
}

impl Timers {
    pub fn load(store: &impl StoreRead, meta: &MetaRecord) -> StoreResult<Timers> {
        let time = meta.time.clone().unwrap_or_default();
        let mut timers = Timers {
            main: TimerTable::new(Table::Timers, meta.timer_floor.clone()),
            windows: meta.time.is_some().then(|| TimerTable::new(Table::Windows, time.window_floor)),
            fired_below: time.fired_below,
            migrate_from: time.migrate_from,
            migrate_until_ms: time.migrate_until_ms,
        };
        timers.refresh(store)?;
        Ok(timers)
    }

    /// Copies the scan positions of the timer tables into the metadata record.
    pub(super) fn save(&self, meta: &mut MetaRecord) {
        meta.timer_floor = self.main.floor.clone();
        if let Some(windows) = &self.windows {
            let time = meta.time.get_or_insert_default();
            time.window_floor = windows.floor.clone();
            time.fired_below = self.fired_below.clone();
            time.migrate_from = self.migrate_from.clone();
            time.migrate_until_ms = self.migrate_until_ms;
        }
    }

    /// Sets a timer whose deadline is in cluster time.
    pub fn put(&mut self, store: &mut impl Store, timer: Timer, value: impl Into<Value>) {
        store.put(Table::Timers, &timer.key(), value);
        self.main.lower_next(timer.at_ms);
    }

    /// Sets a monotonic timer, which is not affected when an administrator sets cluster time.
    pub fn put_window(&mut self, store: &mut impl Store, timer: Timer, value: Value) {
        let Some(windows) = &mut self.windows else { return self.put(store, timer, value) };
        let timer_key = timer.key();
        if timer_key[..] < windows.floor[..] {
            windows.floor = Bytes::copy_from_slice(&timer_key);
        }
        store.put(Table::Windows, &timer_key, value);
        windows.lower_next(timer.at_ms);
    }

    /// Ensures that a monotonic timer fires within `wait_ms`, and returns its deadline. `timer.at_ms` is its current
    /// deadline, or 0 if it is not set. The timer can fire early, so its handler must set it again if necessary.
    pub fn wake_within(
        &mut self,
        store: &mut impl Store,
        clock: &Clock,
        timer: Timer,
        wait_ms: u64,
    ) -> StoreResult<u64> {
        // The migration to `Table::Windows` looks no further ahead than the longest deduplication window.
        let at_ms = clock.deadline_after(wait_ms.clamp(1, DEDUPE_WINDOW_MS_MAX));
        if (1..=at_ms).contains(&timer.at_ms) {
            return Ok(timer.at_ms);
        }
        Timers::cancel_window(store, timer)?;
        self.put_window(store, Timer { at_ms, ..timer }, Bytes::new().into());
        Ok(at_ms)
    }

    /// Cancels a monotonic timer, whether or not it has been migrated to [`Table::Windows`].
    pub fn cancel_window(store: &mut impl Store, timer: Timer) -> StoreResult<()> {
        if timer.at_ms != 0 && !store.delete_if_present(Table::Windows, &timer.key())? {
            store.delete_if_present(Table::Timers, &timer.key())?;
        }
        Ok(())
    }

    /// Cancels a timer. Does nothing if the timer has already fired or is unset (its deadline is 0). `in_windows` is
    /// `true` if the timer is stored in [`Table::Windows`].
    pub fn cancel(&self, store: &mut impl Store, timer: Timer, in_windows: bool) {
        let timer_key = timer.key();
        if timer.at_ms != 0 && (in_windows || timer_key[..] >= self.main.floor[..]) {
            store.delete(if in_windows { Table::Windows } else { Table::Timers }, &timer_key);
        }
    }

    /// Sets a message's expiry timer, if the message can expire.
    #[inline]
    pub fn arm_expiry(&mut self, store: &mut impl Store, queue_id: u64, position: Position, ticket: Ticket) {
        if ticket.expires_at_ms != 0 {
            let row = ExpiryRecord { ticket, due_at_ms: position.due_at_ms };
            self.put(store, Timer::expiry(queue_id, position.sequence, ticket.expires_at_ms), encode(&row));
        }
    }

    /// Cancels a message's pending expiry timer, if any.
    #[inline]
    pub fn disarm_expiry(&self, store: &mut impl Store, queue_id: u64, sequence: u64, at_ms: u64) -> StoreResult<()> {
        let timer = Timer::expiry(queue_id, sequence, at_ms);
        if at_ms != 0 && !self.fired_before_rewind(store, timer)? {
            self.cancel(store, timer, false);
        }
        Ok(())
    }

    /// Returns whether a cluster-time timer had already fired when the clock was set back.
    fn fired_before_rewind(&self, store: &impl StoreRead, timer: Timer) -> StoreResult<bool> {
        let timer_key = timer.key();
        Ok(timer_key[..] < self.fired_below[..] && store.get(Table::Timers, &timer_key)?.is_none())
    }

    /// Returns a lower bound on the next timer's due time, in cluster time.
    pub fn next_due_ms(&self, clock: &Clock) -> Option<u64> {
        let window_ms = self.windows.as_ref().and_then(|windows| windows.next_ms);
        window_ms.map(|at_ms| clock.to_cluster_time(at_ms)).into_iter().chain(self.main.next_ms).min()
    }

    /// Returns whether any timer might be due, without reading from the store. False positives are possible.
    pub fn may_be_due(&self, clock: &Clock) -> bool {
        self.main.is_due(clock.now_ms()) || self.windows.as_ref().is_some_and(|it| it.is_due(clock.elapsed_ms()))
    }

    /// Returns up to `limit` due timers from both timer tables, earliest first.
    pub fn due(&self, store: &impl StoreRead, clock: &Clock, limit: usize) -> StoreResult<Vec<TimerRow>> {
        let mut due = self.main.due(store, clock.now_ms(), limit)?;
        if let Some(windows) = &self.windows {
            due.extend(windows.due(store, clock.elapsed_ms(), limit)?);
            due.sort_by_key(|row| row.in_cluster_time(clock));
            due.truncate(limit);
        }
        Ok(due)
    }

    /// Returns up to `limit` timers of both tables in key order, from the key `from` to the current elapsed time. A
    /// monotonic timer that is set later sorts after all of them.
    pub fn elapsed_from(
        &self,
        store: &impl StoreRead,
        clock: &Clock,
        from: &[u8],
        limit: usize,
    ) -> StoreResult<Vec<TimerRow>> {
        let to = key::timers_from(clock.elapsed_ms().saturating_add(1));
        let mut rows = Vec::<TimerRow>::new();
        for table in std::iter::once(&self.main).chain(&self.windows) {
            let from = std::cmp::max(from, &table.floor[..]);
            if *from < to[..] {
                rows.extend(table.scan(store, from, &to, limit)?);
            }
        }
        rows.sort_by_key(|row| row.timer.key());
        rows.truncate(limit);
        Ok(rows)
    }

    /// Deletes the first timer in a table and advances the table's scan position. Returns `false` if the timer was
    /// cancelled after the caller read it.
    pub fn pop(&mut self, store: &mut impl Store, table: Table, timer: Timer) -> StoreResult<bool> {
        let timer_key = timer.key();
        if store.get(table, &timer_key)?.is_none() {
            return Ok(false);
        }
        store.delete(table, &timer_key);
        let floor = key::successor(&timer_key);
        match &mut self.windows {
            Some(windows) if table == Table::Windows => windows.floor = floor,
            Some(_) if floor >= self.fired_below => (self.main.floor, self.fired_below) = (floor, Bytes::new()),
            _ => self.main.floor = floor,
        }
        Ok(true)
    }

    /// Refreshes each timer table's cached next due time from the store.
    pub fn refresh(&mut self, store: &impl StoreRead) -> StoreResult<()> {
        self.main.refresh(store)?;
        self.windows.as_mut().map_or(Ok(()), |windows| windows.refresh(store))
    }

    /// Rewinds the timer scan position to `from_ms`. Called after the clock is set back, so that scans do not miss new
    /// timers with earlier deadlines.
    pub fn rewind(&mut self, from_ms: u64) {
        let lowered = Bytes::copy_from_slice(&key::timers_from(from_ms));
        if self.main.floor > lowered {
            self.fired_below = self.fired_below.clone().max(std::mem::replace(&mut self.main.floor, lowered));
        }
    }

    /// Returns whether new monotonic timers are stored in [`Table::Windows`] instead of [`Table::Timers`].
    pub fn has_window_table(&self) -> bool {
        self.windows.is_some()
    }

    /// Starts migrating monotonic timers to [`Table::Windows`]. `until_ms` must be later than the deadline of every
    /// existing monotonic timer.
    pub fn start_migration(&mut self, until_ms: u64) {
        self.windows = Some(TimerTable::new(Table::Windows, Bytes::new()));
        self.migrate_from = self.main.floor.clone().max(Bytes::copy_from_slice(&key::timers_from(0)));
        self.migrate_until_ms = until_ms;
    }

    pub fn is_migrating(&self) -> bool {
        !self.migrate_from.is_empty()
    }

    /// Migrates the next batch of timers to [`Table::Windows`], and returns the number of timers examined.
    ///
    /// `claim` decides which timers are moved, and must return `true` for those that measure elapsed time. If such a
    /// timer is referenced by a queue or schedule, `claim` must also update that reference to the new table.
    pub fn migrate<S: Store>(
        &mut self,
        store: &mut S,
        mut claim: impl FnMut(&mut S, Timer) -> bool,
    ) -> StoreResult<usize> {
        if !self.is_migrating() {
            return Ok(0);
        }
        // Timers that have fired since the last batch left tombstones in the store. Start the scan after them.
        let from = (&self.migrate_from).max(&self.main.floor);
        let rows = self.main.scan(store, from, &key::timers_from(self.migrate_until_ms), MOVE_STEP_MAX)?;
        let examined = rows.len();
        self.migrate_from = rows.get(MOVE_STEP_MAX - 1).map(|row| key::successor(&row.timer.key())).unwrap_or_default();
        for TimerRow { timer, value, .. } in rows {
            if claim(store, timer) {
                store.delete(Table::Timers, &timer.key());
                self.put_window(store, timer, value);
            }
        }
        self.main.refresh(store)?;
        Ok(examined)
    }
}
