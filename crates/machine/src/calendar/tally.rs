//! Running totals over all days, which make the cost of a delay independent of its length.

/// The number of days from the Monday before 1970-01-01 to that date.
const EPOCH_WEEKDAY: i64 = 3;

/// Returns the day of the week, from 0 (Monday) to 6.
pub fn weekday(day: i64) -> usize {
    (day + EPOCH_WEEKDAY).rem_euclid(7) as usize
}

/// The running total of an amount that each day has, such as its open time. The amounts repeat every week, except on
/// some dates. Totals have an arbitrary origin, and can be negative.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    /// The total of the week before each weekday, followed by that of the whole week.
    week: [i64; 8],
    /// The dates with other amounts, in ascending order.
    exceptions: Vec<Exception>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Exception {
    day: i64,
    /// The total up to and including this day.
    total: i64,
    /// The part of `total` by which it differs from that of the weekly amounts alone.
    correction: i64,
}

impl Tally {
    /// Creates a tally from the amount of each weekday, and from `(day, amount)` pairs in ascending order.
    pub fn new(weekly: [i64; 7], dates: impl Iterator<Item = (i64, i64)>) -> Tally {
        let mut tally = Tally { week: [0; 8], exceptions: Vec::new() };
        for (index, amount) in weekly.into_iter().enumerate() {
            tally.week[index + 1] = tally.week[index] + amount;
        }

        let mut correction = 0;
        for (day, amount) in dates {
            correction += amount - weekly[weekday(day)];
            let total = tally.weekly_before(day + 1) + correction;
            tally.exceptions.push(Exception { day, total, correction });
        }
        tally
    }

    /// Returns the total of the days before `day`.
    pub fn before(&self, day: i64) -> i64 {
        let passed = self.exceptions.partition_point(|exception| exception.day < day);
        self.weekly_before(day) + self.correction(passed)
    }

    /// Returns the day during which the running total exceeds `total`, or `None` if it never does.
    pub fn day_exceeding(&self, total: i64) -> Option<i64> {
        let passed = self.exceptions.partition_point(|exception| exception.total <= total);
        let by_week = self.weekly_day_exceeding(total - self.correction(passed));
        let by_exception = self.exceptions.get(passed).map(|exception| exception.day);
        by_week.into_iter().chain(by_exception).min()
    }

    /// Returns the correction after the first `passed` exceptions.
    fn correction(&self, passed: usize) -> i64 {
        self.exceptions[..passed].last().map_or(0, |exception| exception.correction)
    }

    fn weekly_before(&self, day: i64) -> i64 {
        (day + EPOCH_WEEKDAY).div_euclid(7) * self.week[7] + self.week[weekday(day)]
    }

    fn weekly_day_exceeding(&self, total: i64) -> Option<i64> {
        let weeks = total.checked_div_euclid(self.week[7])?;
        let rest = total - weeks * self.week[7];
        let days = self.week[1..].partition_point(|through| *through <= rest);
        Some(weeks * 7 + days as i64 - EPOCH_WEEKDAY)
    }
}
