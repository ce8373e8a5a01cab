//! Computes the due times of schedules.
//!
//! A [`Timetable`] is a validated and parsed [`Recurrence`]. It computes due times without further parsing and without
//! reading a clock. Each replica computes due times independently, so the results must depend only on the schedule's
//! definition, its calendar and the active tzdb version.

mod cron_rule;
mod calendar_interval;
pub(crate) mod description;
pub(crate) mod periods;
mod rule;
mod moves;
mod skips;
#[cfg(test)]
mod calendar_tests;

use std::ops::Range;
use std::sync::Arc;

use crate::calendar::Calendar;
use crate::command::{Cron, Pattern, Recurrence, ScheduleDefinition, WhenClosed};
use crate::cron::{RecurrenceError, parse_times};
use crate::limits::SET_TIME_MS_MAX;
use crate::record::SettledRecord;
use crate::refusal::Refusal;
use crate::time_zones::TimeZoneDatabase;
use moves::{Direction, Moves};
use rule::Rule;
use skips::Skips;

/// A schedule's calendar, with what the schedule remembers of changes to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleCalendar {
    pub(crate) compiled: Arc<Calendar>,
    pub(crate) settled: Option<SettledRecord>,
}

impl From<Arc<Calendar>> for ScheduleCalendar {
    fn from(compiled: Arc<Calendar>) -> ScheduleCalendar {
        ScheduleCalendar { compiled, settled: None }
    }
}

/// A validated and parsed recurrence. A calendar may skip or move its *occurrences*, and the results are the due times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timetable {
    rule: Rule,
    calendar: Option<ScheduleCalendar>,
    when_closed: WhenClosed,
}

impl Timetable {
    /// Validates and parses a recurrence. Its time zone is resolved in `zones`.
    pub fn new(recurrence: &Recurrence, zones: &TimeZoneDatabase) -> Result<Timetable, RecurrenceError> {
        Ok(Timetable { rule: Rule::new(recurrence, zones)?, calendar: None, when_closed: WhenClosed::Skip })
    }

    /// Returns the same recurrence with another calendar.
    pub fn with_calendar(&self, calendar: ScheduleCalendar) -> Timetable {
        Timetable { rule: self.rule.clone(), calendar: Some(calendar), when_closed: self.when_closed }
    }

    /// Returns the first due time strictly after `after_ms`.
    ///
    /// Returns `None` if the recurrence is a list of dates that have all passed, or a cron expression with no match
    /// within 100 years, or if the calendar skips every occurrence that the search reaches.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        if let Some(moves) = self.moves() {
            return moves.next_after(after_ms);
        }

        match self.skips() {
            Some(skips) => skips.next_after(&self.rule, after_ms),
            None => self.rule.next_after(after_ms),
        }
    }

    /// Returns the time from which a schedule resumes after a time zone database update. The schedule fires next at the
    /// first due time after the returned time.
    ///
    /// `before` is the timetable under the old database, and `due_ms` is the next due time that was computed from it.
    /// See `CronRule::resumes_after`.
    pub fn resumes_after(&self, before: &Timetable, due_ms: u64, now_ms: u64) -> u64 {
        if self.moves().is_some() {
            return self.rule.resumes_at_local_time(&before.rule, due_ms, now_ms);
        }

        // The calendar may now be open at occurrences that it would have skipped.
        let has_skipped = self.calendar.is_some() && before.next_after(now_ms) == Some(due_ms);
        let occurrence_ms = if has_skipped { before.rule.next_after(now_ms) } else { None };
        self.rule.resumes_after(&before.rule, occurrence_ms.unwrap_or(due_ms), now_ms)
    }

    /// Returns the record that keeps another calendar from repeating the occurrences that are due until `at_ms`, or
    /// `None` if no calendar moves them.
    pub fn settled_at(&self, at_ms: u64) -> Option<SettledRecord> {
        let pending_wall_ms = self.moves()?.first_pending(at_ms).unwrap_or(SET_TIME_MS_MAX.cast_signed());
        Some(SettledRecord { at_ms, pending_wall_ms })
    }

    /// Returns the old and the new due time of the occurrences that this timetable has after `at_ms`, and that
    /// `successor` moves to `at_ms` or earlier. Omits those that merge with another under either timetable.
    pub fn moved_into_the_past(&self, successor: &Timetable, at_ms: u64) -> Vec<(u64, u64)> {
        self.moves().zip(successor.moves()).map_or_default(|(old, new)| old.moved_into_the_past(new, at_ms))
    }

    /// Estimates the time within a range at which the calendar lets the schedule be due.
    pub fn active_ms(&self, range_ms: Range<u64>) -> u64 {
        match &self.calendar {
            Some(calendar) => Skips::new(&calendar.compiled, self.when_closed).active_ms(range_ms),
            None => range_ms.end.saturating_sub(range_ms.start),
        }
    }

    fn moves(&self) -> Option<Moves<'_>> {
        let calendar = self.calendar.as_ref()?;
        let direction = match self.when_closed {
            WhenClosed::Skip | WhenClosed::SkipDay => return None,
            WhenClosed::NextDay => Direction::Forward,
            WhenClosed::PreviousDay => Direction::Backward,
        };
        Some(Moves::new(&self.rule, &calendar.compiled, direction, calendar.settled))
    }

    fn skips(&self) -> Option<Skips<'_>> {
        let calendar = self.calendar.as_ref()?;
        let is_skipping = matches!(self.when_closed, WhenClosed::Skip | WhenClosed::SkipDay);
        is_skipping.then(|| Skips::new(&calendar.compiled, self.when_closed))
    }
}

/// Returns the first due time strictly after `after_ms` that lies between the schedule's start (inclusive) and end
/// (exclusive).
pub fn next_due(definition: &ScheduleDefinition, timetable: &Timetable, after_ms: u64) -> Option<u64> {
    within_bounds(definition, after_ms, |after_ms| timetable.next_after(after_ms))
}

/// Returns whether a schedule has occurrences after `after_ms` that its calendar could skip.
pub fn has_skippable_occurrence(definition: &ScheduleDefinition, timetable: &Timetable, after_ms: u64) -> bool {
    let next = |after_ms| timetable.rule.next_after(after_ms);
    timetable.skips().is_some() && within_bounds(definition, after_ms, next).is_some()
}

fn within_bounds(definition: &ScheduleDefinition, after_ms: u64, next: impl Fn(u64) -> Option<u64>) -> Option<u64> {
    next(after_ms.max(definition.start_at_ms.saturating_sub(1))).filter(|due_ms| is_within_bounds(definition, *due_ms))
}

/// Returns whether a time is between the schedule's start (inclusive) and end (exclusive).
pub fn is_within_bounds(definition: &ScheduleDefinition, at_ms: u64) -> bool {
    definition.start_at_ms <= at_ms && (definition.end_at_ms == 0 || at_ms < definition.end_at_ms)
}

/// Returns whether an expression selects an hour that its time zone skips or repeats in the two years after `now_ms`.
pub fn meets_transition(cron: &Cron, zones: &TimeZoneDatabase, now_ms: u64) -> bool {
    let affected = zones.zone(&cron.time_zone).map_or(0, |zone| zone.transition_hours((now_ms / 1000).cast_signed()));
    parse_times(cron.grammar, &cron.expression).is_ok_and(|times| times.hours & affected != 0)
}

/// Returns the jitter to add to the due time `due_ms`. The result is deterministic and ranges from 0 to `jitter_ms`.
pub fn jitter(schedule: u64, due_ms: u64, jitter_ms: u64) -> u64 {
    let hash = mix(mix(schedule) ^ due_ms);
    match jitter_ms.checked_add(1) {
        Some(choices) => hash % choices,
        None => hash,
    }
}

/// Applies one round of SplitMix64, which maps adjacent inputs to unrelated outputs.
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Parses the recurrence of a schedule definition, whose calendar is `calendar`. Returns an error if the recurrence is
/// invalid.
pub fn parse_timetable(
    definition: &ScheduleDefinition,
    zones: &TimeZoneDatabase,
    calendar: Option<ScheduleCalendar>,
) -> Result<Timetable, Refusal> {
    let parsed = Timetable::new(&definition.recurrence, zones);
    let timetable = parsed.map_err(|error| Refusal::BadRecurrence { reason: error.to_string() })?;
    Ok(Timetable { calendar, when_closed: definition.when_closed(), ..timetable })
}

/// Checks that a schedule whose occurrences move repeats in `time_zone`, which is that of its calendar. On any other
/// clock, a transition during the days off would put a moved occurrence an hour from the working day's own.
pub fn check_calendar_zone(definition: &ScheduleDefinition, time_zone: &str) -> Result<(), Refusal> {
    let repeats = !matches!(definition.recurrence.pattern, Some(Pattern::Dates(_)));
    if repeats && definition.moves_occurrences() && definition.recurrence.time_zone() != Some(time_zone) {
        let calendar = definition.calendar.clone();
        return Err(Refusal::ScheduleInOtherZone { calendar, time_zone: time_zone.to_owned() });
    }
    Ok(())
}

/// Returns a schedule's first `limit` due times after `after_ms`, using the given time zone database and
/// calendar. The result has at most `firings_max` entries if the definition sets that limit.
pub fn preview(
    definition: &ScheduleDefinition,
    zones: &TimeZoneDatabase,
    calendar: Option<ScheduleCalendar>,
    after_ms: u64,
    limit: usize,
) -> Result<Vec<u64>, Refusal> {
    let timetable = parse_timetable(definition, zones, calendar)?;
    let limit = if definition.firings_max == 0 { limit } else { limit.min(definition.firings_max as usize) };
    let next = |after_ms: u64| next_due(definition, &timetable, after_ms);
    Ok(std::iter::successors(next(after_ms), |due_ms| next(*due_ms)).take(limit).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::command::{Dates, Interval};
    use crate::cron::expression::GRAMMAR;
    use crate::limits::{DATES_MAX, INTERVAL_MS_MIN};

    fn timetable(pattern: Option<Pattern>) -> Result<Timetable, RecurrenceError> {
        Timetable::new(&Recurrence { pattern }, &TimeZoneDatabase::original())
    }

    fn interval(every_ms: u64, anchor_ms: u64) -> Result<Timetable, RecurrenceError> {
        timetable(Some(Pattern::Interval(Interval { every_ms, anchor_ms })))
    }

    fn dates(at_ms: &[u64]) -> Result<Timetable, RecurrenceError> {
        timetable(Some(Pattern::Dates(Dates { at_ms: at_ms.to_vec() })))
    }

    fn cron(expression: &str, time_zone: &str) -> Result<Timetable, RecurrenceError> {
        let cron = Cron { expression: expression.to_owned(), time_zone: time_zone.to_owned(), grammar: GRAMMAR };
        timetable(Some(Pattern::Cron(cron)))
    }

    #[test]
    fn an_invalid_recurrence_is_refused_with_the_field_and_the_remedy() {
        let many: Vec<u64> = (0..=DATES_MAX as u64).collect();
        let long = format!("{}1 * * * *", "0,".repeat(600));
        let refused = [
            (timetable(None), "the recurrence is empty"),
            (interval(INTERVAL_MS_MIN - 1, 0), "`interval.every_ms` must be at least 100 ms (got 99 ms)"),
            (dates(&[]), "`dates` is empty"),
            (dates(&many), "`dates` must have at most 1000 entries (got 1001)"),
            (dates(&[1, 3, 2]), "`dates[2]` is not later"),
            (dates(&[1, 1]), "`dates[1]` is not later"),
            (cron(&long, "UTC"), "`cron.expression` must be at most 1024 bytes (got 1209)"),
            (cron("60 * * * *", "UTC"), "`cron.expression`: minute: `60`"),
            (cron("0 0 30 2 *", "UTC"), "`cron.expression` never matches"),
            (cron("0 0 31 2,4,6,9,11 *", "UTC"), "`cron.expression` never matches"),
            (cron("0 0 * * *", "Vienna"), "unknown time zone `Vienna` in `time_zone`"),
            (cron("0 0 * * *", ""), "unknown time zone ``"),
        ];
        for (outcome, message) in refused {
            let error = outcome.unwrap_err().to_string();
            assert!(error.starts_with(message), "{error}");
        }
    }

    #[test]
    fn a_new_declaration_is_in_canonical_form() {
        let new = |expression| Cron::new(expression, "UTC").unwrap();
        for (expression, shown) in [
            ("0 9 * * fri-mon", "0 9 * * FRI-SUN,MON"),
            ("*/5 22-2 1 JUL *", "*/5 22-23,0-2 1 JUL *"),
            ("@weekly", "0 0 * * SUN"),
            ("0 0 */100,1-7 * 1", "0 0 */100,1-7 * MON"),
            ("0 0 L,LW * *", "0 0 L,LW * *"),
        ] {
            let cron = new(expression);
            assert_eq!((cron.expression.as_str(), cron.grammar), (shown, 1), "{expression}");
        }
        let refused = Cron::new("60 9 * * *", "UTC").unwrap_err().to_string();
        assert_eq!(refused, "`cron.expression`: minute: `60` is out of range: use 0 to 59");
        // Normalization splits a wraparound range such as `58-1` in two, which makes the expression longer. The
        // normalized expression must also be within the length limit.
        let long = format!("{} * * * *", ["58-1"; 200].join(","));
        assert_eq!(Cron::new(&long, "UTC"), Err(RecurrenceError::ExpressionLong { bytes: 2007 }));
        let newer = Cron { grammar: 2, ..new("@daily") };
        let refused = timetable(Some(Pattern::Cron(newer))).unwrap_err().to_string();
        assert_eq!(refused, "`cron.grammar` is 2, but this node supports only version 1");
    }

    #[test]
    fn an_interval_is_due_before_and_after_its_anchor() {
        let timetable = interval(1000, 5300).unwrap();
        let due: Vec<_> = [0, 299, 300, 301, 5299, 5300].map(|after| timetable.next_after(after).unwrap()).into();
        assert_eq!(due, [300, 300, 1300, 1300, 5300, 6300]);
        assert_eq!(timetable.next_after(u64::MAX), None);
        assert_eq!(interval(u64::MAX, u64::MAX - 1).unwrap().next_after(7), Some(u64::MAX - 1));
    }

    #[test]
    fn dates_are_due_one_after_the_other() {
        let timetable = dates(&[10, 20]).unwrap();
        let due = [0, 9, 10, 19, 20].map(|after| timetable.next_after(after));
        assert_eq!(due, [Some(10), Some(10), Some(20), Some(20), None]);
    }

    #[test]
    fn the_start_is_inclusive_and_the_end_exclusive() {
        let timetable = dates(&[10, 20, 30]).unwrap();
        let definition = ScheduleDefinition { start_at_ms: 20, end_at_ms: 30, ..ScheduleDefinition::default() };
        assert_eq!([0, 19, 20].map(|after| next_due(&definition, &timetable, after)), [Some(20), Some(20), None]);
        let open = ScheduleDefinition::default();
        assert_eq!([0, 20, 30].map(|after| next_due(&open, &timetable, after)), [Some(10), Some(30), None]);
    }

    #[test]
    fn the_jitter_is_spread_over_its_whole_range() {
        assert_eq!(jitter(1, 2, 0), 0);
        let drawn: BTreeSet<u64> = (0..1000).map(|due| jitter(7, due * 60_000, 9)).collect();
        assert_eq!(drawn, (0..=9).collect());
        // These values must never change, because stored firing times depend on them.
        assert_eq!((jitter(1, 1_700_000_000_000, 60_000), jitter(0, 0, u64::MAX)), (43971, 12035550249420947055));
    }

    proptest! {
        #[test]
        fn an_interval_gives_the_first_due_time_after(every in 100u64..5000, anchor: u64, after in 0u64..1 << 60) {
            let due = interval(every, anchor).unwrap().next_after(after).unwrap();
            prop_assert!(due > after && due - after <= every);
            prop_assert_eq!(due % every, anchor % every);
        }
    }
}
