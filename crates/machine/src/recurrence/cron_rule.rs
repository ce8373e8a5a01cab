//! Evaluation of cron expressions in the local (wall-clock) time of a time zone.
//!
//! [`crate::cron`] parses the expressions. This module computes their due times.
//!
//! # Daylight saving time
//!
//! If the hour field contains a `*` (`*/15 * * * *`, `0 */2 * * *`), the expression follows real time and fires at
//! every instant whose local time matches. It fires in both occurrences of a repeated hour and does not fire for a
//! skipped hour.
//!
//! Otherwise, the expression specifies fixed times of day (`30 2 * * *`, `0 9-17 * * *`, `*/15 2 * * *`) and fires once
//! for each of them. If the clock skips one or more of those times, the expression fires once, immediately after the
//! gap. If a time occurs twice, the expression fires only the first time.
//!
//! A time zone's recurring transition rule is assumed to apply indefinitely.

use jiff::civil::Date;

use crate::command::Cron;
use crate::cron::{RecurrenceError, Times, parse_times};
use crate::time_zones::TimeZoneDatabase;
use crate::time_zones::zone::{Occurrence, Zone, civil};

/// The number of years to search for a match. The rarest dates, such as a fifth Monday in February, recur within 40
/// years.
const YEARS_MAX: i16 = 100;
const DAY_S: i64 = 24 * 3600;

/// A compiled cron expression and its time zone. Each cron field is a bit set, in which bit `n` is set if the field
/// matches the value `n`.
///
/// Instants and local times are in seconds, as in [`Zone`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CronRule {
    zone: Zone,
    seconds: u64,
    minutes: u64,
    hours: u64,
    months: u64,
    /// A lookup table of the days of a month that match the cron expression. The first index is the number of days in
    /// the month minus 28. The second index is the weekday on which the month starts (Sunday is 0).
    days: [[u64; 7]; 4],
    /// Whether the hour field contains a `*`.
    any_hour: bool,
}

impl CronRule {
    pub fn new(cron: &Cron, zones: &TimeZoneDatabase) -> Result<CronRule, RecurrenceError> {
        let Times { seconds, minutes, hours, months, days, any_hour } = parse_times(cron.grammar, &cron.expression)?;
        let unknown = || RecurrenceError::TimeZone { name: cron.time_zone.clone() };
        let zone = zones.zone(&cron.time_zone).ok_or_else(unknown)?.clone();
        let rule = CronRule { zone, seconds, minutes, hours, months, days, any_hour };
        // The search spans 100 years, which covers every combination of date and weekday. If the expression has no
        // match in that period, it can never match.
        rule.first_wall_at(0).ok_or(RecurrenceError::ExpressionNever)?;
        Ok(rule)
    }

    /// Returns the time zone if the expression names fixed times of day.
    pub fn fixed_zone(&self) -> Option<&Zone> {
        (!self.any_hour).then_some(&self.zone)
    }

    /// Returns the first due time after `after_ms`.
    pub fn next_after(&self, after_ms: u64) -> Option<u64> {
        // Due times are whole seconds, so rounding `after_ms` down does not change the result.
        let due = self.next_instant(i64::try_from(after_ms / 1000).ok()?)?;
        u64::try_from(due).ok()?.checked_mul(1000)
    }

    /// Returns the time from which a schedule resumes after its time zone rules change. The next firing is the first
    /// due time after the returned time. `before` holds the old rules, and `due_ms` is the next due time under those
    /// rules.
    ///
    /// A schedule with a fixed time of day must neither skip nor repeat a firing. It therefore resumes at the same
    /// local time, even if that time is now in the past. A schedule with a `*` in its hour field resumes from `now_ms`.
    pub fn resumes_after(&self, before: &Zone, due_ms: u64, now_ms: u64) -> u64 {
        let wall = i64::try_from(due_ms / 1000).ok().map(|due| {
            // If a daylight saving transition skips the scheduled local time, the schedule fires at the end of the gap.
            // In that case, map the due time back to the start of the gap.
            before.wall_at(due).min(before.wall_at(due - 1) + 1)
        });
        let occurrence = if self.any_hour { None } else { wall.and_then(|wall| self.zone.when(wall)) };
        let Some(
            Occurrence::Once(instant) | Occurrence::Twice { first: instant, .. } | Occurrence::Skipped { end: instant },
        ) = occurrence
        else {
            return now_ms;
        };
        u64::try_from(instant - 1).unwrap_or(0).saturating_mul(1000)
    }

    fn next_instant(&self, after: i64) -> Option<i64> {
        let shown = self.zone.wall_at(after);
        let mut from = shown + 1;
        if let Occurrence::Twice { first, again } = self.zone.when(shown)? {
            let change = self.zone.change_between(first, again);
            let end_of_first = self.zone.wall_at(change - 1) + 1;
            if !self.any_hour && after != first {
                // The clock was set back, so these local times occur twice. Skip the second occurrence, because the
                // schedule already fired during the first.
                from = end_of_first;
            } else if self.any_hour && after == first {
                let wall = self.first_wall_at(from)?;
                if wall < end_of_first {
                    return Some(after + (wall - shown));
                }
                from = self.zone.wall_at(change);
            }
        }
        loop {
            let wall = self.first_wall_at(from)?;
            match self.zone.when(wall)? {
                Occurrence::Once(instant) => return Some(instant),
                Occurrence::Twice { first, again } => return Some(if first > after { first } else { again }),
                Occurrence::Skipped { end } if self.any_hour => from = self.zone.wall_at(end),
                Occurrence::Skipped { end } => return Some(end),
            }
        }
    }

    /// Returns the first matching local time at or after `from`.
    pub fn first_wall_at(&self, from: i64) -> Option<i64> {
        let midnight = from - from.rem_euclid(DAY_S);
        let time = from.rem_euclid(DAY_S);
        let first_date = civil(from)?.date();
        if self.days_of_month(first_date) & (1 << first_date.day()) != 0
            && let Some(second) = self.first_time_at(u32::try_from(time).ok()?)
        {
            return Some(midnight + i64::from(second));
        }
        let second = self.first_time_at(0)?;
        let mut date = first_date.tomorrow().ok()?;
        let mut midnight = midnight + DAY_S;
        while date.year() - first_date.year() <= YEARS_MAX {
            let today = u32::from(date.day().unsigned_abs());
            if let Some(day) = first_bit_from(self.days_of_month(date), today) {
                return Some(midnight + i64::from(day - today) * DAY_S + i64::from(second));
            }
            let last = date.last_of_month();
            midnight += i64::from(last.day() - date.day() + 1) * DAY_S;
            date = last.tomorrow().ok()?;
        }
        None
    }

    /// Returns the matching days in the month of `date`, as a bit set.
    fn days_of_month(&self, date: Date) -> u64 {
        if self.months & (1 << date.month()) == 0 {
            return 0;
        }
        let first_weekday = date.first_of_month().weekday().to_sunday_zero_offset();
        let length = date.days_in_month();
        self.days[usize::from(length.unsigned_abs()) - 28][usize::from(first_weekday.unsigned_abs())]
    }

    /// Returns the first matching time of day at or after `from`, in seconds since midnight.
    fn first_time_at(&self, from: u32) -> Option<u32> {
        let hour = from / 3600;
        let minute = from / 60 % 60;
        let second = from % 60;
        let first_second = first_bit_from(self.seconds, 0)?;
        if self.hours & (1 << hour) != 0 {
            if self.minutes & (1 << minute) != 0
                && let Some(second) = first_bit_from(self.seconds, second)
            {
                return Some(hour * 3600 + minute * 60 + second);
            }
            if let Some(minute) = first_bit_from(self.minutes, minute + 1) {
                return Some(hour * 3600 + minute * 60 + first_second);
            }
        }
        let hour = first_bit_from(self.hours, hour + 1)?;
        Some(hour * 3600 + first_bit_from(self.minutes, 0)? * 60 + first_second)
    }
}

/// Returns the index of the lowest set bit at or above `from`.
fn first_bit_from(bits: u64, from: u32) -> Option<u32> {
    let rest = bits >> from << from;
    (rest != 0).then(|| rest.trailing_zeros())
}

#[cfg(test)]
mod tests {

    use croner::{CronPattern, Weekday};
    use proptest::prelude::*;

    use super::*;
    use crate::cron::oracle::parse;
    use crate::{build_tzdb_version, bundled_tzdb_update};

    fn rule_by(zones: &TimeZoneDatabase, expression: &str, zone: &str) -> CronRule {
        CronRule::new(&Cron::new(expression, zone).unwrap(), zones).unwrap()
    }

    fn rule(expression: &str, zone: &str) -> CronRule {
        rule_by(&TimeZoneDatabase::original(), expression, zone)
    }

    fn newest() -> TimeZoneDatabase {
        TimeZoneDatabase::read(build_tzdb_version(), &bundled_tzdb_update().zones).unwrap()
    }

    fn instant(text: &str) -> u64 {
        text.parse::<jiff::Timestamp>().unwrap().as_millisecond().unsigned_abs()
    }

    /// Returns the due times strictly between `from` and `to`, formatted as local day, time and UTC offset.
    fn due_by(rule: &CronRule, from: &str, to: &str) -> Vec<String> {
        let mut found = Vec::new();
        let mut after = instant(from);
        while let Some(due) = rule.next_after(after).filter(|due| *due < instant(to)) {
            assert!(due > after, "{due} does not come after {after}");
            let at = due as i64 / 1000;
            let wall = civil(rule.zone.wall_at(at)).unwrap();
            let offset = rule.zone.offset_at(at) / 60;
            let sign = if offset < 0 { '-' } else { '+' };
            let offset = format!("{sign}{:02}:{:02}", offset.abs() / 60, offset.abs() % 60);
            found.push(format!("{:02} {} {offset}", wall.day(), wall.time()).replace(":00 ", " "));
            after = due;
        }
        found
    }

    fn due(expression: &str, zone: &str, from: &str, to: &str) -> Vec<String> {
        due_by(&rule(expression, zone), from, to)
    }

    #[test]
    fn days_are_counted_back_from_the_end_of_the_month() {
        let days = |expression| due(expression, "UTC", "2031-01-01T00:00:00Z", "2031-04-01T00:00:00Z");
        assert_eq!(days("0 12 L-1 * *"), ["30 12:00 +00:00", "27 12:00 +00:00", "30 12:00 +00:00"]);
        // 30 March is a Sunday, and so is 2 March.
        assert_eq!(days("0 12 L-1W * *"), ["30 12:00 +00:00", "27 12:00 +00:00", "31 12:00 +00:00"]);
        assert_eq!(days("0 12 L-29W * *"), ["02 12:00 +00:00", "03 12:00 +00:00"]);
    }

    fn vienna_spring(expression: &str) -> Vec<String> {
        due(expression, "Europe/Vienna", "2025-03-29T23:30:00Z", "2025-03-30T03:30:00Z")
    }

    fn vienna_autumn(expression: &str) -> Vec<String> {
        due(expression, "Europe/Vienna", "2025-10-25T22:30:00Z", "2025-10-26T03:30:00Z")
    }

    /// Temporal Server 1.31.0 omits 02:30 in spring, fires 01:30 twice in autumn, and omits half of the quarter hours.
    #[test]
    fn european_transitions_neither_drop_nor_add_firings() {
        let spring = due("30 2 * * *", "Europe/Berlin", "2027-03-27T12:00:00Z", "2027-03-28T12:00:00Z");
        assert_eq!(spring, ["28 03:00 +02:00"]);
        let autumn = |expression, zone| due(expression, zone, "2027-10-30T22:59:59Z", "2027-10-31T03:00:00Z");
        assert_eq!(autumn("30 2 * * *", "Europe/Berlin"), ["31 02:30 +02:00"]);
        assert_eq!(autumn("30 1 * * *", "Europe/Berlin"), ["31 01:30 +02:00"]);
        assert_eq!(autumn("0 0 * * *", "Europe/London"), ["31 00:00 +01:00"]);
        assert_eq!(autumn("*/15 * * * *", "Europe/Berlin").len(), 16);
    }

    /// Temporal Server 1.31.0 fires Saturday's schedule on Sunday in Santiago. robfig/cron 3.0.1 omits both days on
    /// Lord Howe Island.
    #[test]
    fn midnight_and_half_hour_transitions_keep_the_day() {
        let santiago = |expression| due(expression, "America/Santiago", "2027-09-04T00:00:00Z", "2027-09-07T00:00:00Z");
        assert_eq!(santiago("0 9 * * SAT"), ["04 09:00 -04:00"]);
        assert_eq!(santiago("0 9 * * SUN"), ["05 09:00 -03:00"]);
        let lord_howe = |from, to| due("0 9 * * *", "Australia/Lord_Howe", from, to);
        assert_eq!(lord_howe("2027-04-03T12:00:00Z", "2027-04-04T12:00:00Z"), ["04 09:00 +10:30"]);
        assert_eq!(lord_howe("2027-10-02T12:00:00Z", "2027-10-03T12:00:00Z"), ["03 09:00 +11:00"]);
    }

    #[test]
    fn a_skipped_time_of_day_fires_once_after_the_gap() {
        assert_eq!(vienna_spring("30 2 * * *"), ["30 03:00 +02:00"]);
        assert_eq!(vienna_spring("*/15 2 * * *"), ["30 03:00 +02:00"]);
        assert_eq!(vienna_spring("0,30 2-3 * * *"), ["30 03:00 +02:00", "30 03:30 +02:00"]);
        assert_eq!(vienna_spring("* * 2 * * *"), ["30 03:00 +02:00"]);
        let york = due("30 2 * * *", "America/New_York", "2025-03-08T12:00:00Z", "2025-03-10T12:00:00Z");
        assert_eq!(york, ["09 03:00 -04:00", "10 02:30 -04:00"]);
        let howe = due("15 2 * * *", "Australia/Lord_Howe", "2025-10-04T00:00:00Z", "2025-10-06T00:00:00Z");
        assert_eq!(howe, ["05 02:30 +11:00", "06 02:15 +11:00"]);
        // In Havana, daylight saving time starts at midnight. Apia once skipped a whole day.
        let havana = due("15 0 * * *", "America/Havana", "2025-03-08T12:00:00Z", "2025-03-10T12:00:00Z");
        assert_eq!(havana, ["09 01:00 -04:00", "10 00:15 -04:00"]);
        let apia = due("0 12 30 * *", "Pacific/Apia", "2011-12-01T00:00:00Z", "2012-02-01T00:00:00Z");
        assert_eq!(apia, ["31 00:00 +14:00", "30 12:00 +14:00"]);
    }

    #[test]
    fn a_repeated_time_of_day_fires_at_its_first_occurrence() {
        assert_eq!(vienna_autumn("30 2 * * *"), ["26 02:30 +02:00"]);
        assert_eq!(vienna_autumn("*/30 2 * * *"), ["26 02:00 +02:00", "26 02:30 +02:00"]);
        assert_eq!(vienna_autumn("0 2-3 * * *"), ["26 02:00 +02:00", "26 03:00 +01:00"]);
        let york = due("30 1 * * *", "America/New_York", "2025-11-01T12:00:00Z", "2025-11-03T12:00:00Z");
        assert_eq!(york, ["02 01:30 -04:00", "03 01:30 -05:00"]);
        let howe = due("45 1 * * *", "Australia/Lord_Howe", "2025-04-05T00:00:00Z", "2025-04-07T00:00:00Z");
        assert_eq!(howe, ["06 01:45 +11:00", "07 01:45 +10:30"]);
    }

    #[test]
    fn a_wildcard_hour_follows_real_time() {
        let spring = ["30 01:00 +01:00", "30 03:00 +02:00", "30 04:00 +02:00", "30 05:00 +02:00"];
        assert_eq!(vienna_spring("0 * * * *"), spring);
        assert_eq!(vienna_spring("0 */2 * * *"), ["30 04:00 +02:00"]);
        let autumn = ["26 01:30 +02:00", "26 02:30 +02:00", "26 02:30 +01:00", "26 03:30 +01:00"];
        assert_eq!(vienna_autumn("30 * * * *"), autumn);
        assert_eq!(vienna_autumn("0 */2 * * *"), ["26 02:00 +02:00", "26 02:00 +01:00", "26 04:00 +01:00"]);
        let rule = rule("*/15 * * * *", "Europe/Vienna");
        for start in [instant("2025-03-29T20:00:00Z"), instant("2025-10-25T20:00:00Z")] {
            for quarter in 0..40 {
                let after = start + quarter * 900_000;
                assert_eq!(rule.next_after(after), Some(after + 900_000));
            }
        }
        let howe = due("*/20 * * * *", "Australia/Lord_Howe", "2025-04-05T14:35:00Z", "2025-04-05T15:35:00Z");
        assert_eq!(howe, ["06 01:40 +11:00", "06 01:40 +10:30", "06 02:00 +10:30"]);
    }

    #[test]
    fn days_follow_vixies_rule() {
        let september = |expression| due(expression, "UTC", "2025-08-31T23:59:59Z", "2025-10-01T00:00:00Z");
        let days =
            |expression| september(expression).iter().map(|wall| wall[..2].to_owned()).collect::<Vec<_>>().join(" ");
        assert_eq!(days("0 0 13 * FRI"), "05 12 13 19 26");
        assert_eq!(days("0 0 13 * *"), "13");
        assert_eq!(days("0 0 ? * 5"), "05 12 19 26");
        assert_eq!(days("0 0 */2 * MON"), "01 15 29");
        assert_eq!(days("0 0 1-7 * */2"), "02 04 06 07");
        assert_eq!(days("0 0 * * 7,SAT#1"), "06 07 14 21 28");
        assert_eq!(days("0 0 L,14W * *"), "15 30");
        assert_eq!(days("0 0 LW * 5L"), "26 30");
    }

    #[test]
    fn seconds_are_the_first_field() {
        let found = due("15,45 59 23 * * *", "UTC", "2025-08-31T23:59:15Z", "2025-09-01T23:59:45Z");
        assert_eq!(found, ["31 23:59:45 +00:00", "01 23:59:15 +00:00"]);
    }

    #[test]
    fn rare_days_are_found_and_out_of_range_times_return_none() {
        let leap = rule("0 0 29 2 *", "UTC");
        assert_eq!(leap.next_after(instant("2096-02-29T00:00:00Z")), Some(instant("2104-02-29T00:00:00Z")));
        let monday = rule("0 0 * 2 MON#5", "UTC");
        assert_eq!(monday.next_after(instant("2072-02-29T00:00:00Z")), Some(instant("2112-02-29T00:00:00Z")));
        for after in [u64::MAX, i64::MAX as u64, instant("9999-12-30T21:59:59Z") + 1000] {
            assert_eq!(leap.next_after(after), None);
        }
    }

    fn expression() -> impl Strategy<Value = String> {
        let minute = prop::sample::select(vec!["0", "30", "*", "*/20", "7,45", "10-50/15"]);
        let hour = prop::sample::select(vec!["*", "*/2", "*/3,1", "0", "1", "2", "1-3", "23", "0-23", "3,0"]);
        let days = prop::sample::select(vec!["* *", "* *", "*/2 *", "1-15 *", "* SUN", "8 SAT", "L *", "*/3 MON-FRI"]);
        (minute, hour, days).prop_map(|(minute, hour, days)| {
            let (day, weekday) = days.split_once(' ').unwrap();
            format!("{minute} {hour} {day} * {weekday}")
        })
    }

    /// Returns `true` if the local time `wall` matches `pattern`, according to the reference implementation.
    fn names(pattern: &CronPattern, wall: i64) -> bool {
        let at = civil(wall).unwrap();
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(|part| part as u32);
        let weekday = Weekday::from_days_from_sunday(at.weekday().to_sunday_zero_offset() as u32);
        pattern.second_match(second).unwrap()
            && pattern.minute_match(minute).unwrap()
            && pattern.hour_match(hour).unwrap()
            && pattern.month_match(month).unwrap()
            && pattern.day_match(at.year().into(), month, day, weekday).unwrap()
    }

    /// Finds the due times in `from..to` by brute force, testing every whole minute.
    fn all_due(expression: &str, zone: &Zone, from: u64, to: u64) -> Vec<u64> {
        let pattern = parse(expression).unwrap();
        let is_due = |at: &u64| {
            let at = (*at / 1000) as i64;
            let wall = zone.wall_at(at);
            if pattern.hours.from_wildcard {
                return names(&pattern, wall);
            }
            let skipped = std::iter::successors(Some(wall - 60), |wall| Some(*wall - 60))
                .take_while(|wall| matches!(zone.when(*wall), Some(Occurrence::Skipped { .. })))
                .any(|wall| names(&pattern, wall));
            let is_first = |wall| match zone.when(wall) {
                Some(Occurrence::Once(first) | Occurrence::Twice { first, .. }) => first == at,
                _ => false,
            };
            skipped || names(&pattern, wall) && is_first(wall)
        };
        (from..to).step_by(60_000).filter(is_due).collect()
    }

    fn check_against_all(rule: &CronRule, expression: &str, change: u64, starts: &[(i64, bool)]) {
        let day = 86_400_000;
        let all = all_due(expression, &rule.zone, change - 2 * day, change + 2 * day);
        for (start, whole) in starts {
            let start = change.checked_add_signed(if *whole { start / 60_000 * 60_000 } else { *start }).unwrap();
            let expected = all.iter().find(|due| **due > start).copied();
            let found = rule.next_after(start).filter(|due| *due < change + 2 * day);
            assert_eq!(found, expected, "{expression} after {start}");
        }
        let first = all.first().copied();
        let found = std::iter::successors(first, |due| rule.next_after(*due)).take(all.len());
        assert_eq!(found.collect::<Vec<_>>(), all);
    }

    fn starts() -> impl Strategy<Value = Vec<(i64, bool)>> {
        prop::collection::vec((-36 * 3_600_000i64..36 * 3_600_000, any::<bool>()), 50)
    }

    /// The time zones whose rules for 2025 to 2027 changed between two tzdb versions: the one that a new cluster starts
    /// with, and the one bundled in this binary.
    const CHANGED: [&str; 15] = [
        "America/Vancouver",
        "America/Edmonton",
        "America/Yellowknife",
        "America/Inuvik",
        "America/Winnipeg",
        "America/Rainy_River",
        "America/Havana",
        "Africa/Casablanca",
        "Africa/El_Aaiun",
        "Canada/Pacific",
        "Canada/Mountain",
        "Canada/Central",
        "Cuba",
        "Europe/Chisinau",
        "Europe/Tiraspol",
    ];

    /// Returns the times at which a zone's UTC offset changes from 2025 through 2027. Combines the results from the
    /// original and newest time zone databases.
    fn changes(zone: &str) -> Vec<u64> {
        let days = (instant("2025-01-01T00:00:00Z")..instant("2028-01-01T00:00:00Z")).step_by(86_400_000);
        let mut changes = Vec::new();
        for zones in [&*TimeZoneDatabase::original(), &newest()] {
            let zone = zones.zone(zone).unwrap();
            for day in days.clone().map(|day| (day / 1000) as i64) {
                if zone.offset_at(day) != zone.offset_at(day + 86_400) {
                    changes.push(zone.change_between(day, day + 86_400) as u64 * 1000);
                }
            }
        }
        changes
    }

    fn changed_zones() -> impl Strategy<Value = (&'static str, u64)> {
        let all: Vec<_> = CHANGED.iter().flat_map(|zone| changes(zone).into_iter().map(|at| (*zone, at))).collect();
        prop::sample::select(all)
    }

    #[test]
    fn the_bundled_tzdb_has_the_new_rules_of_changed_zones() {
        let zones = newest();
        let at_nine = |zone: &str| {
            let rule = rule_by(&zones, "0 9 * * *", zone);
            rule.next_after(instant("2027-01-04T00:00:00Z")).unwrap() - instant("2027-01-04T00:00:00Z")
        };
        let hours =
            ["America/Vancouver", "Africa/Casablanca", "America/Edmonton", "America/Winnipeg", "America/Havana"]
                .map(|zone| at_nine(zone) / 3_600_000);
        assert_eq!(hours, [16, 9, 15, 14, 13]);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn due_times_match_an_exhaustive_search(
            expression in expression(),
            change in prop::sample::select(vec![
                ("Europe/Vienna", "2025-03-30T01:00:00Z"), ("Europe/Vienna", "2031-10-26T01:00:00Z"),
                ("America/New_York", "2025-03-09T07:00:00Z"), ("America/New_York", "2025-11-02T06:00:00Z"),
                ("Australia/Lord_Howe", "2025-10-04T15:30:00Z"), ("Australia/Lord_Howe", "2025-04-05T15:00:00Z"),
                ("America/Havana", "2025-03-09T05:00:00Z"), ("America/Havana", "2025-11-02T05:00:00Z"),
                ("Antarctica/Troll", "2025-03-30T01:00:00Z"), ("Antarctica/Troll", "2025-10-26T01:00:00Z"),
                ("Pacific/Apia", "2011-12-30T10:00:00Z"), ("UTC", "2024-02-29T00:00:00Z"),
            ]),
            starts in starts(),
            renewed: bool,
        ) {
            let (zone, change) = change;
            let zones = if renewed { &newest() } else { &*TimeZoneDatabase::original() };
            check_against_all(&rule_by(zones, &expression, zone), &expression, instant(change), &starts);
        }

        #[test]
        fn due_times_in_changed_zones_match_an_exhaustive_search(
            expression in expression(), (zone, change) in changed_zones(), starts in starts(), renewed: bool,
        ) {
            let zones = if renewed { &newest() } else { &*TimeZoneDatabase::original() };
            check_against_all(&rule_by(zones, &expression, zone), &expression, change, &starts);
        }

        #[test]
        fn each_time_of_day_fires_once_across_a_tzdb_update(
            expression in expression(), (zone, change) in changed_zones(), start in -36 * 60i64..36 * 60,
        ) {
            let now = change.checked_add_signed(start * 60_000).unwrap();
            let before = rule(&expression, zone);
            let after = rule_by(&newest(), &expression, zone);
            let waited_for = before.next_after(now).unwrap();
            let resumed = after.next_after(after.resumes_after(&before.zone, waited_for, now)).unwrap();
            let expected = if before.any_hour {
                after.next_after(now).unwrap()
            } else {
                let first_of = |zone: &Zone, wall| match zone.when(wall).unwrap() {
                    Occurrence::Once(at) | Occurrence::Twice { first: at, .. } | Occurrence::Skipped { end: at } => at as u64 * 1000,
                };
                // Local times that have passed under the old rules must not fire again.
                let pattern = parse(&expression).unwrap();
                let mut walls = (before.zone.wall_at(now as i64 / 1000) / 60 * 60 - 7200..).step_by(60);
                let wall = walls.find(|wall| names(&pattern, *wall) && first_of(&before.zone, *wall) > now).unwrap();
                first_of(&after.zone, wall)
            };
            prop_assert_eq!(resumed, expected, "{} in {} at {}", expression, zone, now);
        }
    }
}
