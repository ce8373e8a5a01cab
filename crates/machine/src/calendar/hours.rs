//! Sets of local times, without regard to time zones.

use std::ops::Range;

use super::tally::{Tally, weekday};

pub const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// Periods within one day, in milliseconds since midnight.
pub type Periods = Vec<Range<i64>>;

/// A set of local times, such as those at which a calendar is open. A local time (`wall_ms`) is the number of
/// milliseconds since 1970-01-01 00:00 on the local clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hours {
    /// The periods of each weekday. As in `dates`, they are sorted and do not overlap.
    weekly: [Periods; 7],
    /// The days that have other periods, in ascending order.
    dates: Vec<(i64, Periods)>,
    tally: Tally,
}

impl Hours {
    /// Creates the union of periods that may overlap. `dates` must be in ascending order.
    pub fn new(weekly: [Periods; 7], dates: impl IntoIterator<Item = (i64, Periods)>) -> Hours {
        let weekly = weekly.map(merged);
        let dates: Vec<_> = dates.into_iter().map(|(day, periods)| (day, merged(periods))).collect();

        let length = |periods: &Periods| periods.iter().map(|period| period.end - period.start).sum::<i64>();
        let tally =
            Tally::new(weekly.each_ref().map(length), dates.iter().map(|(day, periods)| (*day, length(periods))));
        Hours { weekly, dates, tally }
    }

    /// Returns all other local times.
    pub fn complement(&self) -> Hours {
        let weekly = self.weekly.each_ref().map(|periods| gaps(periods));
        Hours::new(weekly, self.dates.iter().map(|(day, periods)| (*day, gaps(periods))))
    }

    pub fn contains(&self, wall_ms: i64) -> bool {
        let time_ms = wall_ms.rem_euclid(DAY_MS);
        self.periods(wall_ms.div_euclid(DAY_MS)).iter().any(|period| period.contains(&time_ms))
    }

    /// Returns the running total of the set before a local time, in milliseconds.
    pub fn total_before(&self, wall_ms: i64) -> i64 {
        let day = wall_ms.div_euclid(DAY_MS);
        let time_ms = wall_ms.rem_euclid(DAY_MS);
        let passed = |period: &Range<i64>| time_ms.clamp(period.start, period.end) - period.start;
        self.tally.before(day) + self.periods(day).iter().map(passed).sum::<i64>()
    }

    /// Returns the local time in the set that has this [running total](Self::total_before), unless the set ends first.
    pub fn wall_at_total(&self, total_ms: i64) -> Option<i64> {
        let day = self.tally.day_exceeding(total_ms)?;
        let mut left_ms = total_ms - self.tally.before(day);
        for period in self.periods(day) {
            if period.start + left_ms < period.end {
                return Some(day * DAY_MS + period.start + left_ms);
            }
            left_ms -= period.end - period.start;
        }
        None
    }

    fn periods(&self, day: i64) -> &[Range<i64>] {
        match self.dates.binary_search_by_key(&day, |(day, _)| *day) {
            Ok(index) => &self.dates[index].1,
            Err(_) => &self.weekly[weekday(day)],
        }
    }
}

/// Sorts periods, and joins those that overlap or touch.
fn merged(mut periods: Periods) -> Periods {
    periods.sort_by_key(|period| period.start);
    periods.dedup_by(|next, kept| {
        let is_joined = next.start <= kept.end;
        if is_joined {
            kept.end = kept.end.max(next.end);
        }
        is_joined
    });
    periods
}

/// Returns the rest of the day, given its merged periods.
fn gaps(periods: &[Range<i64>]) -> Periods {
    let starts = std::iter::once(0).chain(periods.iter().map(|period| period.end));
    let ends = periods.iter().map(|period| period.start).chain([DAY_MS]);
    starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
}
