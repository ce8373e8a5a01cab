//! Divides a time range into the minutes, hours, days or months of a time zone.

use std::iter::successors;
use std::ops::Range;

use crate::limits::TIMELINE_BUCKETS_MAX;
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::{Occurrence, Zone, civil};

const MINUTE_S: i64 = 60;
const HOUR_S: i64 = 60 * MINUTE_S;
const DAY_S: i64 = 24 * HOUR_S;

/// A unit of local time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CalendarUnit {
    /// A minute.
    Minute,
    /// An hour on the local clock. A change of the UTC offset also ends it, so a repeated hour is two periods.
    Hour,
    /// A local date, which is shorter or longer than 24 hours if the UTC offset changes.
    Day,
    /// A calendar month.
    Month,
}

/// The reason that a range cannot be divided into [`Periods`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeriodsError {
    /// The time zone does not exist.
    UnknownZone,
    /// The range needs more than [`TIMELINE_BUCKETS_MAX`] periods.
    TooMany,
    /// The range exceeds the year 9999.
    OutOfRange,
}

/// One or more consecutive periods of local time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Periods {
    /// The start of each period and the end of the last. They are whole minutes, and never descend.
    edges_ms: Vec<u64>,
}

impl Periods {
    /// Returns the whole units that overlap `range_ms` in the named zone.
    pub fn covering(
        range_ms: Range<u64>,
        unit: CalendarUnit,
        zones: &TimeZoneDatabase,
        time_zone: &str,
    ) -> Result<Periods, PeriodsError> {
        let zone = zones.zone(time_zone).ok_or(PeriodsError::UnknownZone)?;
        let from = (range_ms.start / 1000) as i64;
        let midnight = zone.wall_at(from).div_euclid(DAY_S) * DAY_S;
        let instant = |wall| first_instant(zone, wall);
        match unit {
            CalendarUnit::Minute => Periods::until(range_ms.end, (from..).step_by(MINUTE_S as usize)),
            CalendarUnit::Hour => {
                Periods::until(range_ms.end, successors(Some(hour_start(zone, from)), |at| Some(hour_end(zone, *at))))
            }
            CalendarUnit::Day => Periods::until(range_ms.end, (midnight..).step_by(DAY_S as usize).map_while(instant)),
            CalendarUnit::Month => {
                let first = civil(midnight).map(|date| midnight - i64::from(date.day() - 1) * DAY_S);
                let next = |wall: &i64| civil(*wall).map(|date| wall + i64::from(date.days_in_month()) * DAY_S);
                Periods::until(range_ms.end, successors(first, next).map_while(instant))
            }
        }
    }

    /// Takes edges, in seconds, until one reaches `end_ms`.
    fn until(end_ms: u64, edges: impl Iterator<Item = i64>) -> Result<Periods, PeriodsError> {
        let mut edges_ms = Vec::new();
        for edge_ms in edges.map(|at| (at.max(0) / MINUTE_S * MINUTE_S).unsigned_abs().saturating_mul(1000)) {
            // A date that the zone skips is empty.
            if edges_ms.last().is_none_or(|last_ms| *last_ms < edge_ms) {
                edges_ms.push(edge_ms);
            }
            if edges_ms.len() > 1 && edge_ms >= end_ms {
                return Ok(Periods { edges_ms });
            }
            if edges_ms.len() > TIMELINE_BUCKETS_MAX {
                return Err(PeriodsError::TooMany);
            }
        }
        Err(PeriodsError::OutOfRange)
    }

    /// Returns as many periods, with other edges. `move_edge` is called for each edge in order. It must return whole
    /// minutes that never descend, so a period can become empty.
    pub(crate) fn with_edges(&self, move_edge: impl FnMut(u64) -> u64) -> Periods {
        Periods { edges_ms: self.edges_ms.iter().copied().map(move_edge).collect() }
    }

    /// Returns the range of each period, in milliseconds since the Unix epoch.
    pub(crate) fn ranges_ms(&self) -> impl Iterator<Item = Range<u64>> {
        self.edges_ms.windows(2).map(|pair| pair[0]..pair[1])
    }

    pub(crate) fn edges_ms(&self) -> &[u64] {
        &self.edges_ms
    }

    /// Returns the range that the periods cover together.
    pub(crate) fn range_ms(&self) -> Range<u64> {
        self.edges_ms[0]..self.edges_ms[self.edges_ms.len() - 1]
    }

    /// Returns the index of the period that contains all of `range_ms`, if there is one.
    pub(crate) fn containing(&self, range_ms: Range<u64>) -> Option<usize> {
        let next = self.edges_ms.partition_point(|edge_ms| *edge_ms <= range_ms.start);
        self.edges_ms.get(next).filter(|end_ms| range_ms.end <= **end_ms).and(next.checked_sub(1))
    }
}

/// Returns the first instant at which the local clock shows `wall` or later.
pub(super) fn first_instant(zone: &Zone, wall: i64) -> Option<i64> {
    let (Occurrence::Once(at) | Occurrence::Twice { first: at, .. } | Occurrence::Skipped { end: at }) =
        zone.when(wall)?;
    Some(at)
}

fn hour_start(zone: &Zone, at: i64) -> i64 {
    let start = at - zone.wall_at(at).rem_euclid(HOUR_S);
    if zone.offset_at(start) == zone.offset_at(at) { start } else { zone.change_between(start, at) }
}

fn hour_end(zone: &Zone, at: i64) -> i64 {
    let end = at - zone.wall_at(at).rem_euclid(HOUR_S) + HOUR_S;
    if zone.offset_at(end) == zone.offset_at(at) { end } else { zone.change_between(at, end) }
}

#[cfg(test)]
mod tests {
    use super::CalendarUnit::{Day, Hour, Minute, Month};
    use super::*;

    fn ms(text: &str) -> u64 {
        text.parse::<jiff::Timestamp>().unwrap().as_millisecond().unsigned_abs()
    }

    #[test]
    fn periods_follow_the_local_clock() {
        const DAY: u64 = 24 * 60;
        // The zone, the unit, the start of the first period, and the length of each in minutes.
        let cases: [(&str, CalendarUnit, &str, &[u64]); 15] = [
            ("Asia/Kathmandu", Minute, "2024-05-01T10:07+05:45", &[1, 1]),
            ("Asia/Kathmandu", Hour, "2024-05-01T10:00+05:45", &[60, 60]),
            ("Asia/Kathmandu", Day, "2024-05-01T00:00+05:45", &[DAY]),
            ("Asia/Kathmandu", Month, "2023-12-01T00:00+05:45", &[31 * DAY, 31 * DAY, 29 * DAY]),
            ("Europe/Berlin", Hour, "2024-10-27T02:00+02:00", &[60, 60, 60]),
            ("Europe/Berlin", Day, "2024-03-30T00:00+01:00", &[DAY, DAY - 60, DAY]),
            ("Europe/Berlin", Day, "2024-10-27T00:00+02:00", &[DAY + 60, DAY]),
            ("Europe/Berlin", Month, "2024-03-01T00:00+01:00", &[31 * DAY - 60, 30 * DAY]),
            // Midnight is skipped, and then repeated.
            ("America/Havana", Day, "2024-03-10T01:00-04:00", &[DAY - 60, DAY]),
            ("America/Havana", Day, "2024-11-03T00:00-04:00", &[DAY + 60, DAY]),
            // The clocks move by half an hour, or at a quarter to the hour.
            ("Australia/Lord_Howe", Hour, "2024-04-07T01:00+11:00", &[60, 30, 60]),
            ("Australia/Lord_Howe", Hour, "2024-10-06T02:30+11:00", &[30, 60]),
            ("Pacific/Chatham", Hour, "2024-09-29T02:00+12:45", &[45, 15, 60]),
            // December 30 is skipped.
            ("Pacific/Apia", Day, "2011-12-29T00:00-10:00", &[DAY, DAY]),
            ("UTC", Minute, "2024-01-01T00:00Z", &[1; TIMELINE_BUCKETS_MAX]),
        ];
        for (zone, unit, start, minutes) in cases {
            let start_ms = ms(start);
            let end_ms = ms(start) + minutes.iter().sum::<u64>() * 60_000;
            for from_ms in [start_ms, start_ms + minutes[0] * 60_000 - 1] {
                let periods = Periods::covering(from_ms..end_ms, unit, &TimeZoneDatabase::original(), zone).unwrap();
                let lengths: Vec<u64> = periods.ranges_ms().map(|it| (it.end - it.start) / 60_000).collect();
                assert_eq!((periods.range_ms(), &lengths[..]), (start_ms..end_ms, minutes), "{zone} at {start}");
            }
        }
    }

    #[test]
    fn a_range_that_cannot_be_divided_is_refused() {
        let divide = |range_ms, unit, zone| Periods::covering(range_ms, unit, &TimeZoneDatabase::original(), zone);
        assert_eq!(divide(0..1, Day, "Mars/Olympus"), Err(PeriodsError::UnknownZone));
        assert_eq!(divide(0..TIMELINE_BUCKETS_MAX as u64 * 60_000 + 1, Minute, "UTC"), Err(PeriodsError::TooMany));
        assert_eq!(divide(ms("9999-12-01T00:00Z")..u64::MAX, Month, "UTC"), Err(PeriodsError::OutOfRange));
    }
}
