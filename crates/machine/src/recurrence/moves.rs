//! Moves the occurrences on dates that are not working days to the same local time on a working day.
//!
//! The due times are a set that does not depend on when it is computed, so occurrences that meet fire once. A search
//! looks up one occurrence for each date that moves to a working day, however many that date has.
//!
//! An occurrence is identified by its local time in the calendar's zone (`wall_ms`), in milliseconds since 1970-01-01
//! 00:00. If the rule names times of day in that zone, it keeps the named time even if the clock skips it on the
//! original date. Otherwise a daily job would run twice on the Monday after a transition.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::ops::Range;

use super::periods::first_instant;
use super::rule::Rule;
use crate::calendar::Calendar;
use crate::limits::{CLOSED_PERIODS_MAX, DATES_MAX, FIRINGS_STEP_MAX, MOVE_DAYS_MAX, SET_TIME_MS_MAX};
use crate::record::SettledRecord;
use crate::time_zones::zone::Occurrence;

const DAY_MS: i64 = 24 * 3_600_000;
/// The upper bound on the size of a UTC offset.
const OFFSET_MS_MAX: i64 = 26 * 3_600_000;
/// A local time before all occurrences.
const EARLIEST_WALL_MS: i64 = -OFFSET_MS_MAX;

/// The side on which an occurrence finds its working day.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Forward,
    Backward,
}

/// The due times of a rule whose occurrences move to working days.
#[derive(Debug, Clone, Copy)]
pub(super) struct Moves<'a> {
    rule: &'a Rule,
    calendar: &'a Calendar,
    direction: Direction,
    settled: Option<SettledRecord>,
    /// Whether the rule names fixed times of day in the calendar's zone.
    names_local_times: bool,
}

/// The lower bounds of a search.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    /// The exclusive bound on due times.
    after_ms: u64,
    /// The first local time that is shown for the first time after `after_ms`.
    due_wall_ms: i64,
    /// The inclusive bound on occurrences.
    occurrence_wall_ms: i64,
}

/// The result of a search.
#[derive(Debug, Clone, Copy)]
struct Found {
    working_day: i64,
    due_ms: u64,
    bounds: Bounds,
}

impl<'a> Moves<'a> {
    pub fn new(rule: &'a Rule, calendar: &'a Calendar, direction: Direction, settled: Option<SettledRecord>) -> Self {
        let names_local_times = rule.fixed_zone() == Some(calendar.zone());
        Moves { rule, calendar, direction, settled, names_local_times }
    }

    /// Returns the first due time after `after_ms`.
    pub fn next_after(self, after_ms: u64) -> Option<u64> {
        self.find(after_ms).map(|found| found.due_ms)
    }

    /// Returns the first occurrence that is due after `after_ms`.
    pub fn first_pending(self, after_ms: u64) -> Option<i64> {
        let Found { working_day, bounds, .. } = self.find(after_ms)?;
        let first = self.first_of_each_date(working_day, bounds).next();
        // A due time in a repeated hour has a local time that has already passed once.
        first.or_else(|| self.occurrence_from(bounds.due_wall_ms))
    }

    /// Implements [`super::Timetable::moved_into_the_past`].
    ///
    /// A rule that repeats has the same times of day on each of its dates, so its occurrences either all merge with
    /// others, or fill the schedule's held firings at once. The first [`FIRINGS_STEP_MAX`] of them therefore suffice.
    pub fn moved_into_the_past(self, new: Moves<'_>, at_ms: u64) -> Vec<(u64, u64)> {
        let examined_max = if self.is_list() { DATES_MAX } else { FIRINGS_STEP_MAX };
        let end_wall_ms = new.first_date_beyond(new.calendar.local().day_of(at_ms)) * DAY_MS;
        let pending = self.occurrences_from(self.first_pending(at_ms));
        let nearby = pending.take(examined_max).take_while(|wall_ms| *wall_ms < end_wall_ms);

        let was_due = LazyCell::new(|| self.due_test());
        let is_due = LazyCell::new(|| new.due_test());
        let moved = nearby.filter_map(|wall_ms| {
            let old_wall_ms = self.due_wall_ms(wall_ms)?;
            let new_wall_ms = new.due_wall_ms(wall_ms)?;
            let old_ms = self.instant_ms(old_wall_ms).filter(|old_ms| *old_ms > at_ms)?;
            let new_ms = new.instant_ms(new_wall_ms).filter(|new_ms| *new_ms <= at_ms)?;
            (!was_due(new_wall_ms) && !is_due(old_wall_ms)).then_some((old_ms, new_ms))
        });
        moved.collect()
    }

    fn is_list(self) -> bool {
        matches!(self.rule, Rule::Dates(_))
    }

    fn occurrences_from(self, first_wall_ms: Option<i64>) -> impl Iterator<Item = i64> {
        std::iter::successors(first_wall_ms, move |wall_ms| self.occurrence_from(wall_ms + 1))
    }

    /// Returns the local time at which an occurrence is due, unless it would move too far.
    fn due_wall_ms(self, wall_ms: i64) -> Option<i64> {
        Some(self.destination(wall_ms.div_euclid(DAY_MS))? * DAY_MS + wall_ms.rem_euclid(DAY_MS))
    }

    /// Returns a test of whether any occurrence is due at a local time. A calendar change asks it many times for each
    /// schedule, so it must not search every date that moves to the working day.
    fn due_test(self) -> impl Fn(i64) -> bool {
        let listed: Option<BTreeSet<i64>> = self.is_list().then(|| {
            let occurrences = self.occurrences_from(self.occurrence_from(EARLIEST_WALL_MS));
            let due = |wall_ms| self.due_wall_ms(wall_ms).filter(|due| wall_ms >= self.unsettled_from(*due));
            occurrences.filter_map(due).collect()
        });
        move |due_wall_ms| listed.as_ref().map_or_else(|| self.repeats_at(due_wall_ms), |it| it.contains(&due_wall_ms))
    }

    /// Returns whether a rule that repeats is due at a local time. The first date with occurrences normally decides.
    fn repeats_at(self, due_wall_ms: i64) -> bool {
        let working_day = due_wall_ms.div_euclid(DAY_MS);
        if !self.calendar.is_working_day(working_day) {
            return false;
        }

        let bounds = Bounds { after_ms: 0, due_wall_ms, occurrence_wall_ms: self.unsettled_from(due_wall_ms) };
        self.first_of_each_date(working_day, bounds).any(|wall_ms| (wall_ms - due_wall_ms) % DAY_MS == 0)
    }

    /// Returns the lower bound on the occurrences that can be due at a local time.
    fn unsettled_from(self, due_wall_ms: i64) -> i64 {
        let applies = |settled: &SettledRecord| self.instant_ms(due_wall_ms).is_none_or(|at_ms| at_ms > settled.at_ms);
        self.settled.filter(applies).map_or(EARLIEST_WALL_MS, |settled| settled.pending_wall_ms)
    }

    /// Returns the occurrence with the lowest local time at or after `from_wall_ms`.
    fn occurrence_from(self, from_wall_ms: i64) -> Option<i64> {
        if self.names_local_times {
            return self.rule.first_wall_ms(from_wall_ms);
        }

        // Local times ascend only between transitions, so each nearby stretch has a candidate.
        let zone = self.calendar.zone();
        let mut first: Option<i64> = None;
        let mut at_ms = (from_wall_ms - OFFSET_MS_MAX).max(1);
        while first.is_none_or(|wall_ms| at_ms <= wall_ms + OFFSET_MS_MAX) {
            let offset_ms = zone.offset_at(at_ms / 1000) * 1000;
            let end_ms = zone.next_transition(at_ms / 1000).map_or(i64::MAX, |transition| transition * 1000);
            let start_ms = at_ms.max(from_wall_ms - offset_ms);
            if start_ms >= end_ms {
                at_ms = end_ms;
                continue;
            }

            let next = self.rule.next_after(start_ms.cast_unsigned() - 1).filter(|next_ms| *next_ms <= SET_TIME_MS_MAX);
            let Some(next_ms) = next.map(u64::cast_signed) else { break };
            if next_ms < end_ms {
                let wall_ms = next_ms + offset_ms;
                first = Some(first.map_or(wall_ms, |first_ms| first_ms.min(wall_ms)));
            }
            at_ms = next_ms.max(end_ms);
        }
        first
    }

    fn find(self, after_ms: u64) -> Option<Found> {
        let Some(settled) = self.settled else { return self.search(after_ms, EARLIEST_WALL_MS) };
        if after_ms < settled.at_ms
            && let Some(found) = self.search(after_ms, EARLIEST_WALL_MS)
            && found.due_ms <= settled.at_ms
        {
            return Some(found);
        }
        self.search(after_ms.max(settled.at_ms), settled.pending_wall_ms)
    }

    fn search(self, after_ms: u64, occurrence_wall_ms: i64) -> Option<Found> {
        let bounds = Bounds { after_ms, due_wall_ms: self.wall_after(after_ms)?, occurrence_wall_ms };
        let today = self.calendar.local().day_of(after_ms);
        if self.calendar.is_working_day(today)
            && let Some(found) = self.first_on(today, bounds)
        {
            return Some(found);
        }

        // Only a closure that is too long to move across takes more than one step.
        let mut from_day = self.first_date_beyond(today);
        for _ in 0..CLOSED_PERIODS_MAX {
            let day = self.occurrence_from(occurrence_wall_ms.max(from_day * DAY_MS))?.div_euclid(DAY_MS);
            let Some(working_day) = self.destination(day) else {
                from_day = self.dates_of(self.calendar.next_working_day(day)).start;
                continue;
            };

            if let Some(found) = self.first_on(working_day, bounds) {
                return Some(found);
            }
            from_day = self.first_date_beyond(working_day);
        }
        None
    }

    /// Returns the first due time on a working day.
    fn first_on(self, working_day: i64, bounds: Bounds) -> Option<Found> {
        let is_moved = |wall_ms: &i64| self.names_local_times || wall_ms.div_euclid(DAY_MS) != working_day;
        let moved = self.first_of_each_date(working_day, bounds).filter(is_moved);
        let time_ms = moved.map(|wall_ms| wall_ms.rem_euclid(DAY_MS));
        let first_moved_ms = time_ms.min().and_then(|time_ms| self.instant_ms(working_day * DAY_MS + time_ms));
        let due_ms = first_moved_ms.into_iter().chain(self.first_unmoved(working_day, bounds)).min()?;
        Some(Found { working_day, due_ms, bounds })
    }

    /// Returns the first of a working day's own occurrences, if they follow real time through a repeated hour.
    fn first_unmoved(self, working_day: i64, bounds: Bounds) -> Option<u64> {
        if self.names_local_times {
            return None;
        }

        let from_ms = self.instant_ms(bounds.occurrence_wall_ms.max(working_day * DAY_MS))?;
        let due_ms = self.rule.next_after(bounds.after_ms.max(from_ms.saturating_sub(1)))?;
        (self.calendar.local().day_of(due_ms) == working_day).then_some(due_ms)
    }

    /// Returns the first occurrence within `bounds` of each date that is due on a working day, in ascending order.
    fn first_of_each_date(self, working_day: i64, bounds: Bounds) -> impl Iterator<Item = i64> {
        let from_time_ms = (bounds.due_wall_ms - working_day * DAY_MS).max(0);
        let mut dates = self.dates_of(working_day);
        std::iter::from_fn(move || {
            while !dates.is_empty() {
                let wall_ms =
                    self.occurrence_from(bounds.occurrence_wall_ms.max(dates.start * DAY_MS + from_time_ms))?;
                let day = wall_ms.div_euclid(DAY_MS);
                if day == dates.start {
                    dates.start += 1;
                    return Some(wall_ms);
                }
                dates.start = day;
            }
            None
        })
    }

    /// Returns the working day on which a date's occurrences are due, unless it is too far away.
    fn destination(self, day: i64) -> Option<i64> {
        let working_day = match self.direction {
            Direction::Forward => self.calendar.next_working_day(day - 1),
            Direction::Backward => self.calendar.previous_working_day(day + 1),
        };
        ((working_day - day).abs() <= MOVE_DAYS_MAX).then_some(working_day)
    }

    /// Returns the dates whose occurrences are due on a working day, including itself.
    fn dates_of(self, working_day: i64) -> Range<i64> {
        match self.direction {
            Direction::Forward => {
                let start = self.calendar.previous_working_day(working_day) + 1;
                start.max(working_day - MOVE_DAYS_MAX)..working_day + 1
            }
            Direction::Backward => {
                working_day..self.calendar.next_working_day(working_day).min(working_day + MOVE_DAYS_MAX + 1)
            }
        }
    }

    /// Returns the first date whose occurrences are due after `day`.
    fn first_date_beyond(self, day: i64) -> i64 {
        self.dates_of(self.calendar.next_working_day(day)).start
    }

    /// Returns the lowest local time whose [instant](Self::instant_ms) is after `after_ms`.
    fn wall_after(self, after_ms: u64) -> Option<i64> {
        if after_ms > SET_TIME_MS_MAX {
            return None;
        }

        let zone = self.calendar.zone();
        let after = (after_ms / 1000).cast_signed();
        Some(match zone.when(zone.wall_at(after))? {
            Occurrence::Twice { first, again } if again == after => {
                (zone.wall_at(zone.change_between(first, again) - 1) + 1) * 1000
            }
            _ => after_ms.cast_signed() + zone.offset_at(after) * 1000 + 1,
        })
    }

    /// Returns the first instant at which the local clock shows `wall_ms` or later.
    fn instant_ms(self, wall_ms: i64) -> Option<u64> {
        let zone = self.calendar.zone();
        let wall = wall_ms.div_euclid(1000);
        let instant = first_instant(zone, wall)?;
        let fraction_ms = if zone.wall_at(instant) == wall { wall_ms.rem_euclid(1000) } else { 0 };
        u64::try_from(instant * 1000 + fraction_ms).ok()
    }
}
