//! Queries about calendars.

use std::ops::Bound;

use super::machine::Machine;
use crate::command::{CalendarTiming, Reschedule};
use crate::refusal::Refusal;
use crate::state::calendars::StoredCalendar;

/// The names of the queues and schedules that use a calendar, each in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CalendarUsers {
    /// The queues whose settings name the calendar.
    pub queues: Vec<String>,
    /// The schedules whose definitions name the calendar.
    pub schedules: Vec<String>,
}

impl Machine {
    /// Returns a calendar, if it exists.
    pub fn calendar(&self, name: &str) -> Option<&StoredCalendar> {
        self.state.calendars.by_name().get(name)
    }

    /// Returns the due time that a reschedule with a calendar results in at `now_ms`.
    ///
    /// # Errors
    /// Fails if the calendar does not exist, or cannot compute the time.
    pub fn calendar_due_time(&self, timing: &CalendarTiming, to: Reschedule, now_ms: u64) -> Result<u64, Refusal> {
        self.state.calendars.due_time(timing, to.due_ms(now_ms), now_ms, self.state.tzdb.database())
    }

    /// Returns up to `limit` calendars whose names start with `prefix` and sort after `after`, in name order.
    pub fn calendars(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<StoredCalendar> {
        let from = after.filter(|after| *after >= prefix).map_or(Bound::Included(prefix), Bound::Excluded);
        let calendars = self.state.calendars.by_name().range::<str, _>((from, Bound::Unbounded));
        let matching = calendars.take_while(|(name, _)| name.starts_with(prefix));
        matching.map(|(_, calendar)| calendar.clone()).take(limit).collect()
    }

    /// Returns up to `limit` queues and as many schedules that use a calendar, among those whose name `is_listed`.
    pub fn calendar_users(&self, calendar: &str, limit: usize, is_listed: impl Fn(&str) -> bool) -> CalendarUsers {
        let listed = |mut names: Vec<&str>| -> Vec<String> {
            names.sort_unstable();
            names.into_iter().filter(|name| is_listed(name)).take(limit).map(str::to_owned).collect()
        };

        let queues = self.state.queues.with_calendar(calendar).map(|queue| queue.name.as_str());
        let schedules = self.state.schedules.with_calendar(calendar).map(|schedule| schedule.row().name.as_str());
        CalendarUsers { queues: listed(queues.collect()), schedules: listed(schedules.collect()) }
    }
}
