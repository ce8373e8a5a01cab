//! Elapsed time: machine time as if it had never been set.
//!
//! Leases, sessions and windows last for a while, wherever machine time stands. Their ends are kept in elapsed time,
//! which passes with machine time and does not feel when that is set: so nothing of them is rewritten then. Until the
//! first setting both are the same, and one table holds all timers; afterwards the timers in elapsed time have a
//! table of their own.

use bytes::Bytes;

use crate::key::{self, Timer, TimerKind};
use crate::machine::{Machine, Step, malformed};
use crate::record::LeaseRecord;
use crate::reply::Delivery;
use crate::store::{Store, StoreError, StoreRead, Table};
use crate::value::Value;

impl Machine {
    /// How often machine time was set.
    pub fn time_settings(&self) -> u64 {
        self.meta.time.as_ref().map_or(0, |time| time.settings.saturating_sub(time.foreign_settings))
    }

    /// The elapsed time at which it is this machine time.
    pub(crate) fn to_elapsed(&self, wall_ms: u64) -> u64 {
        shifted(wall_ms, -i128::from(self.shift_ms()))
    }

    /// Machine time at this elapsed time.
    pub(crate) fn to_wall(&self, elapsed_ms: u64) -> u64 {
        shifted(elapsed_ms, i128::from(self.shift_ms()))
    }

    fn shift_ms(&self) -> i64 {
        self.meta.time.as_ref().map_or(0, |time| time.shift_ms)
    }

    /// A lease, as whoever got it is told of it.
    pub(crate) fn delivery_of(&self, queue: u64, sequence: u64, lease: &LeaseRecord) -> Delivery {
        Delivery {
            queue,
            sequence,
            token: lease.token,
            delivery_count: lease.ticket.delivery_count,
            given_back: lease.ticket.given_back,
            ready_at_ms: lease.ready_at_ms,
            deadline_ms: if lease.deadline_ms == 0 { 0 } else { self.to_wall(lease.deadline_ms) },
            bytes: lease.ticket.bytes.saturating_add(lease.ticket.bytes_beside),
            message: None,
        }
    }

    /// Puts `next_window_ms` at the first timer in elapsed time that there is.
    pub(crate) fn find_next_window(&mut self, store: &impl StoreRead) -> Result<(), StoreError> {
        self.next_window_ms = None;
        let Some(time) = &self.meta.time else { return Ok(()) };
        let rows = store.scan(Table::Windows, &time.window_floor, &key::TIMERS_END, 1)?;
        if let Some((row_key, _)) = rows.first() {
            let timer = Timer::parse(row_key).ok_or_else(|| malformed(Table::Windows, row_key))?;
            self.next_window_ms = Some(timer.at_ms);
        }
        Ok(())
    }
}

fn shifted(time_ms: u64, by_ms: i128) -> u64 {
    let shifted = (i128::from(time_ms) + by_ms).max(0);
    u64::try_from(shifted).unwrap_or(u64::MAX)
}

impl<S: Store> Step<'_, S> {
    /// Now, in elapsed time.
    pub fn elapsed_ms(&self) -> u64 {
        self.machine.to_elapsed(self.machine.meta.now_ms)
    }

    /// True if timers in elapsed time have a table of their own.
    pub fn has_windows(&self) -> bool {
        self.machine.meta.time.is_some()
    }

    /// Sets a timer in elapsed time.
    pub fn put_window(&mut self, timer: Timer, value: impl Into<Value>) {
        let Some(time) = &mut self.machine.meta.time else { return self.put_timer(timer, value) };
        let timer_key = timer.key();
        if timer_key.as_slice() < time.window_floor.as_ref() {
            time.window_floor = Bytes::copy_from_slice(&timer_key);
        }
        self.store.put(Table::Windows, &timer_key, value);
        let next = &mut self.machine.next_window_ms;
        *next = Some(next.map_or(timer.at_ms, |next| next.min(timer.at_ms)));
    }

    /// Deletes a timer in elapsed time that has not fired, from the table that it stands in.
    pub fn cancel_window(&mut self, timer: Timer, in_windows: bool) {
        if !in_windows {
            self.cancel_timer(timer);
        } else if timer.at_ms != 0 {
            self.store.delete(Table::Windows, &timer.key());
        }
    }

    /// True if a timer is one in elapsed time, whichever table it stands in.
    pub fn is_window(&self, timer: Timer) -> bool {
        match timer.kind {
            TimerKind::Release | TimerKind::Expire => false,
            TimerKind::Dedupe | TimerKind::Producer | TimerKind::IdleQueue | TimerKind::Death => true,
            // One without a due time is only kept for a while.
            TimerKind::Schedule => {
                let row = self.machine.schedules.get(&timer.queue).map(|schedule| &schedule.row);
                row.is_some_and(|row| row.next_due_ms == 0 && row.held.is_empty())
            }
        }
    }

    /// Moves a timer in elapsed time from the common table to its own.
    pub fn move_window(&mut self, timer: Timer, value: Value) {
        self.store.delete(Table::Timers, &timer.key());
        match timer.kind {
            TimerKind::IdleQueue => {
                if let Some(queue) = self.machine.changing(timer.queue) {
                    queue.idle_in_windows = true;
                }
            }
            TimerKind::Schedule => self.note_moved_timer(timer.queue),
            _ => {}
        }
        self.put_window(timer, value);
    }

    /// True if a timer of the common table, whose time is still to come, has fired already: machine time was set back
    /// since.
    pub fn is_spent(&self, timer: Timer) -> Result<bool, StoreError> {
        let Some(time) = &self.machine.meta.time else { return Ok(false) };
        let timer_key = timer.key();
        if timer_key.as_slice() >= time.spent_floor.as_ref() {
            return Ok(false);
        }
        Ok(self.store.get(Table::Timers, &timer_key)?.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shifted_within_what_can_be_said() {
        assert_eq!((shifted(10, 5), shifted(10, -5), shifted(10, -50)), (15, 5, 0));
        assert_eq!(shifted(u64::MAX, i128::from(i64::MAX)), u64::MAX);
    }
}
