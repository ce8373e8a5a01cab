//! The time that counts toward `stalled_after` in a queue that closes or is paused.
//!
//! Only open time counts, so the night's backlog is not stalled in the morning. Once a message has outlasted a whole open
//! period, all of its time counts, so a queue with short periods can stall too. A gate thus needs only its last period.

use crate::calendar::{WorkingDelay, ZonedCalendar};
use crate::record::GateRecord;

/// A message that has been pending since a given time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StallTime {
    pub gate: GateRecord,
    pub since_ms: u64,
}

impl StallTime {
    /// Returns the time that counts from before the queue's current open period.
    pub fn earlier_ms(self) -> u64 {
        let until_ms =
            if self.covers(self.gate.last_start_ms) { self.gate.opened_at_ms } else { self.gate.last_end_ms };
        until_ms.saturating_sub(self.since_ms)
    }

    /// Returns whether a retry at `retry_at_ms` is too late, given that it is at least `limit_ms` after `since_ms`. A pause
    /// can end at any time, so only the calendar closes the queue until then.
    #[cold]
    pub fn is_too_late(
        self,
        calendar: Option<ZonedCalendar<'_>>,
        now_ms: u64,
        retry_at_ms: u64,
        limit_ms: u64,
    ) -> bool {
        let open_until_ms = self.gate.closes_at_ms.map_or(now_ms, |closes_at_ms| closes_at_ms.min(now_ms));
        let current_ms = open_until_ms.saturating_sub(self.since_ms.max(self.gate.opened_at_ms));
        let left_ms = limit_ms.saturating_sub(self.earlier_ms().saturating_add(current_ms));
        if left_ms == 0 || self.covers(self.gate.last_start_ms) {
            return true;
        }

        let Some(calendar) = calendar else { return retry_at_ms.saturating_sub(now_ms) >= left_ms };
        let last_counted_ms = calendar.add_delay(now_ms, WorkingDelay::TimeMs(left_ms - 1));
        last_counted_ms.is_ok_and(|last_ms| last_ms < retry_at_ms)
            || self.end_of_whole_period(calendar, now_ms).is_some_and(|end_ms| end_ms <= retry_at_ms)
    }

    /// Returns the end of the first open period from now on that the message has had from its start.
    fn end_of_whole_period(self, calendar: ZonedCalendar<'_>, now_ms: u64) -> Option<u64> {
        if self.gate.is_open(now_ms) && self.covers(self.gate.opened_at_ms) {
            return self.gate.closes_at_ms;
        }

        let closed_ms = calendar.next_closing(now_ms)?;
        calendar.next_closing(calendar.next_opening(closed_ms)?)
    }

    /// Returns whether the message was pending at an opening. A time of 0 means that there has been none.
    fn covers(self, opening_ms: u64) -> bool {
        opening_ms > 0 && self.since_ms <= opening_ms
    }
}
