//! The grammar of cron expressions.
//!
//! Each field is parsed separately. The parser rejects an item if it belongs in another field, or if it matches fewer
//! values than it appears to. Each error names the field and the item, and suggests a fix. See
//! `docs/concepts/schedules.md` for the syntax.

use std::fmt::Write as _;

use super::error::{CronError, shown};
use super::field::{FIELDS, Field};
use super::item::Item;

/// The version of the cron grammar that this module implements. Each schedule declaration records this version.
pub const GRAMMAR: u32 = 1;

/// The range of numbers that look like years. Used to give a more helpful error message.
const YEARS: std::ops::RangeInclusive<u32> = 1970..=2200;

const NICKNAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// The times that an expression matches, as bit sets in which bit `n` represents the value `n`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Times {
    pub seconds: u64,
    pub minutes: u64,
    pub hours: u64,
    pub months: u64,
    /// The matching days for each possible month layout. The first index is the number of days in the month minus 28.
    /// The second index is the weekday on which the month starts (Sunday is 0).
    pub days: [[u64; 7]; 4],
    /// Whether the hour field contains a `*`.
    pub any_hour: bool,
}

/// A parsed cron expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expression {
    /// The items of each field, starting with the seconds field.
    fields: [Vec<Item>; 6],
    has_seconds: bool,
    /// Whether the day-of-week field starts with `+`, which requires both day fields to match.
    has_plus: bool,
}

impl Expression {
    pub fn parse(text: &str) -> Result<Expression, CronError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if let Some(first) = words.first() {
            refuse_zone(first)?;
            if first.starts_with('@') {
                return Expression::parse_fields(nickname(first, &words[1..])?.split(' ').collect());
            }
        }
        Expression::parse_fields(words)
    }

    fn parse_fields(words: Vec<&str>) -> Result<Expression, CronError> {
        let has_seconds = match words.len() {
            5 => false,
            6 if is_year(words[5]) => return Err(CronError::Year { item: shown(words[5]) }),
            6 => true,
            7 => return Err(CronError::Year { item: shown(words[6]) }),
            fields => return Err(CronError::Fields { fields }),
        };
        let mut texts: Vec<&str> = if has_seconds { words } else { std::iter::once("0").chain(words).collect() };
        let weekdays = &mut texts[Field::DayOfWeek as usize];
        let after_plus = weekdays.strip_prefix('+').filter(|rest| !rest.is_empty());
        *weekdays = after_plus.unwrap_or(*weekdays);
        let mut fields: [Vec<Item>; 6] = Default::default();
        for ((field, text), items) in FIELDS.into_iter().zip(texts).zip(&mut fields) {
            let list: Vec<&str> = text.split(',').collect();
            for index in 0..list.len() {
                items.push(Item::parse(field, &list, index).map_err(|error| hinted(error, has_seconds))?);
            }
        }
        Ok(Expression { fields, has_seconds, has_plus: after_plus.is_some() })
    }

    /// Returns the expression in canonical form: names instead of numbers where possible, one space between fields,
    /// no ranges that wrap around, and no redundant `+`.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (field, items) in FIELDS.into_iter().zip(&self.fields).skip(usize::from(!self.has_seconds)) {
            if !text.is_empty() {
                text.push(' ');
            }
            if field == Field::DayOfWeek && self.has_plus && !self.has_day_star() {
                text.push('+');
            }
            for (index, item) in items.iter().enumerate() {
                let comma = if index == 0 { "" } else { "," };
                let _ = write!(text, "{comma}{}", item.text(field));
            }
        }
        text
    }

    pub fn times(&self) -> Times {
        let [seconds, minutes, hours, dates, months, weekdays] = &self.fields;
        Times {
            seconds: bits(Field::Second, seconds),
            minutes: bits(Field::Minute, minutes),
            hours: bits(Field::Hour, hours),
            months: bits(Field::Month, months),
            days: matching_days(dates, weekdays, self.needs_both_days()),
            any_hour: hours.iter().any(|item| matches!(item, Item::Every { .. })),
        }
    }

    pub fn items(&self, field: Field) -> &[Item] {
        &self.fields[field as usize]
    }

    /// Returns whether a day must match both day fields, rather than either. It must with `+` or, as in Vixie cron, if
    /// one of the fields starts with `*`.
    pub fn needs_both_days(&self) -> bool {
        self.has_plus || self.has_day_star()
    }

    fn has_day_star(&self) -> bool {
        let begins_with_star = |field| matches!(self.items(field).first(), Some(Item::Every { .. }));
        begins_with_star(Field::DayOfMonth) || begins_with_star(Field::DayOfWeek)
    }
}

/// Returns the days that match both day fields or either of them, in the layout of [`Times::days`].
fn matching_days(dates: &[Item], weekdays: &[Item], needs_both: bool) -> [[u64; 7]; 4] {
    let mut days = [[0; 7]; 4];
    for (row, length) in days.iter_mut().zip(28..) {
        for (matching, first_weekday) in row.iter_mut().zip(0..) {
            let month = Month { length, first_weekday };
            let by_date = month.dates(dates);
            let by_weekday = month.weekdays(weekdays);
            *matching = if needs_both { by_date & by_weekday } else { by_date | by_weekday };
        }
    }
    days
}

/// Returns whether the last field of a six-field expression looks like a year field (`2027`, `2027-2030`, `2027,2028`)
/// rather than a day-of-week field.
fn is_year(text: &str) -> bool {
    text.split([',', '-', '/']).next().and_then(|first| first.parse().ok()).is_some_and(|first| YEARS.contains(&first))
}

fn bits(field: Field, items: &[Item]) -> u64 {
    items.iter().fold(0, |bits, item| bits | item.bits(field))
}

/// The layout of a month: its length and the weekday that it starts on.
#[derive(Clone, Copy)]
struct Month {
    length: u32,
    /// The day of the week on which the month starts (0 is Sunday).
    first_weekday: u32,
}

impl Month {
    fn weekday(self, day: u32) -> u32 {
        (self.first_weekday + day - 1) % 7
    }

    fn all(self) -> impl Iterator<Item = u32> {
        1..=self.length
    }

    /// Returns the day that is `days` before the last one, or `None` if the month is too short.
    fn before_last(self, days: u32) -> Option<u32> {
        (days < self.length).then(|| self.length - days)
    }

    /// Returns the weekday (Monday to Friday) nearest to `day` within the month, or `None` if `day` does not exist in
    /// this month.
    fn workday(self, day: u32) -> Option<u32> {
        if day > self.length {
            return None;
        }
        Some(match self.weekday(day) {
            0 if day == self.length => day - 2,
            0 => day + 1,
            6 if day == 1 => day + 2,
            6 => day - 1,
            _ => day,
        })
    }

    fn dates(self, items: &[Item]) -> u64 {
        let existing = self.all().fold(0, |bits, day| bits | 1 << day);
        let day_of = |item: &Item| match item {
            Item::LastDay { before } => self.before_last(*before),
            Item::LastWorkday { before } => self.workday(self.before_last(*before)?),
            Item::Workday(day) => self.workday(*day),
            _ => None,
        };
        let special = items.iter().filter_map(day_of).fold(0, |bits, day| bits | 1 << day);
        (bits(Field::DayOfMonth, items) | special) & existing
    }

    fn weekdays(self, items: &[Item]) -> u64 {
        let matches = |item: &Item, day: u32| match item {
            Item::Nth { weekday, nth } => self.weekday(day) == *weekday && day.div_ceil(7) == *nth,
            Item::LastOf { weekday } => self.weekday(day) == *weekday && day + 7 > self.length,
            item => item.bits(Field::DayOfWeek) & (1 << self.weekday(day)) != 0,
        };
        let matching = self.all().filter(|day| items.iter().any(|item| matches(item, *day)));
        matching.fold(0, |bits, day| bits | 1 << day)
    }
}

fn refuse_zone(first: &str) -> Result<(), CronError> {
    let Some((name, zone)) = first.split_once('=') else { return Ok(()) };
    let is_zone = name.eq_ignore_ascii_case("TZ") || name.eq_ignore_ascii_case("CRON_TZ");
    if !is_zone {
        return Ok(());
    }
    Err(CronError::Zone { prefix: shown(first), zone: shown(zone) })
}

/// Expands a shorthand such as `@daily` into its five fields.
pub fn nickname(name: &str, rest: &[&str]) -> Result<&'static str, CronError> {
    let known = NICKNAMES.iter().find(|(nickname, _)| name.eq_ignore_ascii_case(nickname));
    let remedy = match known {
        Some((_, fields)) if rest.is_empty() => return Ok(fields),
        Some(_) => "must be the entire expression: remove the text after it",
        None if name.eq_ignore_ascii_case("@every") => "is not supported: use an interval schedule instead (`--every`)",
        None if name.eq_ignore_ascii_case("@reboot") => {
            "is not supported: publish the message or trigger the schedule when your application starts"
        }
        None => "is not recognized: use `@yearly`, `@monthly`, `@weekly`, `@daily`, `@hourly` or five fields",
    };
    Err(CronError::Nickname { name: shown(name), remedy })
}

/// Adds a hint to the error if the expression has six fields, because the user may not realize that the first field
/// specifies seconds.
fn hinted(error: CronError, has_seconds: bool) -> CronError {
    match error {
        CronError::Item { field, item, problem } if has_seconds => {
            CronError::Item { field, item, problem: format!("{problem} (with six fields, the first is seconds)") }
        }
        error => error,
    }
}

#[cfg(test)]
mod tests;
