//! Evaluation of calendar intervals: every so many days or months, at the local time of an anchor.
//!
//! Each due time is computed from the anchor rather than from its predecessor, so a short month or a daylight saving
//! transition does not shift later ones. As for a cron expression with a fixed hour, a skipped local time is due at the
//! end of the gap, and a repeated one at its first occurrence.

use jiff::Span;

use crate::command::CalendarInterval;
use crate::cron::RecurrenceError;
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::{Occurrence, Zone, civil};

const DAY_S: i64 = 24 * 3600;
/// The mean length of a month in the Gregorian calendar.
const MONTH_S: i64 = 2_629_746;

/// The due times of a calendar interval, indexed from 0 at the anchor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Series {
    interval: CalendarInterval,
    zone: Zone,
}

impl Series {
    pub fn new(interval: &CalendarInterval, zones: &TimeZoneDatabase) -> Result<Series, RecurrenceError> {
        let CalendarInterval { days, months, .. } = *interval;
        if (days == 0) == (months == 0) {
            return Err(RecurrenceError::CalendarUnits { days, months });
        }
        let unknown = || RecurrenceError::TimeZone { name: interval.time_zone.clone() };
        Ok(Series { interval: interval.clone(), zone: zones.zone(&interval.time_zone).ok_or_else(unknown)?.clone() })
    }

    /// Returns the first due time after `after_ms`, or `None` if it would be after the year 9999.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        self.due_ms(&self.zone, self.index_after(&self.zone, after_ms)?)
    }

    /// Returns the time just before the occurrence that was due at `due_ms` under the old time zone rules, `before`.
    /// Resuming from there neither skips nor repeats a firing.
    pub fn resumes_after(&self, before: &Zone, due_ms: u64) -> Option<u64> {
        self.due_ms(&self.zone, self.index_after(before, due_ms.checked_sub(1)?)?)?.checked_sub(1)
    }

    /// Returns the first local time of the series at or after `from_wall_ms`, even if the clock skips it.
    pub fn first_wall_ms(&self, from_wall_ms: i64) -> Option<i64> {
        let fraction_ms = (self.interval.anchor_ms % 1000).cast_signed();
        let walls = (self.index_before(from_wall_ms / 1000)?..).map_while(|index| self.wall(index));
        walls.map(|wall| wall * 1000 + fraction_ms).find(|wall_ms| *wall_ms >= from_wall_ms)
    }

    pub fn zone(&self) -> &Zone {
        &self.zone
    }

    fn index_after(&self, zone: &Zone, after_ms: u64) -> Option<i64> {
        let mut index = self.index_before(i64::try_from(after_ms / 1000).ok()?)?;
        while self.due_ms(zone, index)? <= after_ms {
            index += 1;
        }
        Some(index)
    }

    /// Returns an index from which to search for an instant or a local time, in seconds.
    fn index_before(&self, at: i64) -> Option<i64> {
        let period_s = i64::from(self.interval.days) * DAY_S + i64::from(self.interval.months) * MONTH_S;
        let elapsed_s = at.checked_sub(self.interval.anchor_wall())?;
        // Start early, because the estimate ignores the UTC offset and the actual lengths of the months.
        Some((elapsed_s / period_s - 2).max(0))
    }

    fn wall(&self, index: i64) -> Option<i64> {
        let CalendarInterval { days, months, .. } = self.interval;
        let anchor_wall = self.interval.anchor_wall();
        let span = Span::new().try_days(index * i64::from(days)).ok()?.try_months(index * i64::from(months)).ok()?;
        let anchor_date = civil(anchor_wall)?.date();
        // jiff clamps the day to the end of a shorter month.
        let date = anchor_date.checked_add(span).ok()?;
        Some(anchor_wall + date.duration_since(anchor_date).as_secs())
    }

    fn due_ms(&self, zone: &Zone, index: i64) -> Option<u64> {
        let anchor_ms = self.interval.anchor_ms;
        let instant = match zone.when(self.wall(index)?)? {
            // The anchor itself is unambiguous, even if it lies in a repeated hour.
            Occurrence::Twice { again, .. } if u64::try_from(again) == Ok(anchor_ms / 1000) => again,
            Occurrence::Once(at) | Occurrence::Twice { first: at, .. } | Occurrence::Skipped { end: at } => at,
        };
        Some(u64::try_from(instant).ok()? * 1000 + anchor_ms % 1000)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn instant(text: &str) -> u64 {
        text.parse::<jiff::Timestamp>().unwrap().as_millisecond().unsigned_abs()
    }

    fn series(days: u32, months: u32, anchor_ms: u64, zone: &str) -> Result<Series, RecurrenceError> {
        let zones = TimeZoneDatabase::original();
        let anchor_offset_s = zones.offset_s(zone, anchor_ms).unwrap_or(0);
        Series::new(&CalendarInterval { days, months, anchor_ms, time_zone: zone.into(), anchor_offset_s }, &zones)
    }

    /// Checks the first due times of an interval in Berlin. The first of them is the anchor.
    fn assert_due(days: u32, months: u32, expected: &[&str]) {
        let series = series(days, months, instant(expected[0]), "Europe/Berlin").unwrap();
        let mut after_ms = 0;
        for time in expected {
            after_ms = series.next_after(after_ms).unwrap();
            assert_eq!(after_ms, instant(time), "{time}");
        }
    }

    /// Temporal Server 1.31.0 counts from the Unix epoch, and moves to 10:00 when daylight saving time starts.
    #[test]
    fn days_are_counted_from_the_anchor_at_its_local_time() {
        assert_due(
            14,
            0,
            &["2027-03-01T09:00+01", "2027-03-15T09:00+01", "2027-03-29T09:00+02", "2027-04-12T09:00+02"],
        );
    }

    #[test]
    fn month_ends_are_clamped_without_drift() {
        assert_due(0, 1, &["2027-01-31T00:30+01", "2027-02-28T00:30+01", "2027-03-31T00:30+02", "2027-04-30T00:30+02"]);
        assert_due(0, 24, &["2028-02-29T09:00+01", "2030-02-28T09:00+01", "2032-02-29T09:00+01"]);
    }

    #[test]
    fn skipped_and_repeated_local_times_are_due_once() {
        assert_due(1, 0, &["2027-03-27T02:30+01", "2027-03-28T03:00+02", "2027-03-29T02:30+02"]);
        assert_due(1, 0, &["2027-10-30T02:30+02", "2027-10-31T02:30+02", "2027-11-01T02:30+01"]);
        assert_due(1, 0, &["2027-10-31T02:30:00.250+01", "2027-11-01T02:30:00.250+01"]);
    }

    #[test]
    fn invalid_intervals_are_refused_and_extreme_ones_end() {
        assert_eq!(series(0, 0, 1, "UTC"), Err(RecurrenceError::CalendarUnits { days: 0, months: 0 }));
        assert_eq!(series(1, 1, 1, "UTC"), Err(RecurrenceError::CalendarUnits { days: 1, months: 1 }));
        assert_eq!(series(1, 0, 1, "Berlin"), Err(RecurrenceError::TimeZone { name: "Berlin".into() }));
        for (days, months, anchor_ms, after_ms) in [(1, 0, 1, u64::MAX), (0, u32::MAX, 1, 1), (1, 0, u64::MAX, 0)] {
            assert_eq!(series(days, months, anchor_ms, "UTC").unwrap().next_after(after_ms), None);
        }
    }

    proptest! {
        #[test]
        fn the_search_finds_every_occurrence(
            (days, months) in prop::sample::select(vec![(1_u32, 0_u32), (14, 0), (0, 1), (0, 12)]),
            zone in prop::sample::select(vec!["Pacific/Apia", "Pacific/Pago_Pago", "America/Havana"]),
            anchor_ms in 1_300_000_000_000_u64..1_900_000_000_000,
            index in 0_i64..2000,
        ) {
            let series = series(days, months, anchor_ms, zone).unwrap();
            let due_ms = series.due_ms(&series.zone, index).unwrap();
            prop_assert_eq!(series.next_after(due_ms - 1), Some(due_ms));
        }
    }
}
