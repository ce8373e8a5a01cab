//! The items in a cron field: numbers, names, ranges, steps, and special day specifiers such as `L` (last day of the
//! month).

use super::error::{CronError, SET_DIALECT};
use super::field::Field;

/// The largest `n` in `L-n`, which selects the first day of a long month.
const DAYS_BEFORE_LAST_MAX: u32 = 30;

/// One item of a field's comma-separated list, validated against the field's range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item {
    /// A wildcard with an optional step: `*` or `*/5`.
    Every { step: u32 },
    /// A value or a range with an optional step: `5`, `9-17` or `10-50/20`. The range wraps around if `last` is less
    /// than `first`. Sunday is 0, except at the end of a range, where it is 7.
    Range { first: u32, last: u32, step: u32 },
    /// `L`, the last day of the month, or `L-3`, the third day before it.
    LastDay { before: u32 },
    /// `LW`, the last weekday (Monday to Friday) of the month, or `L-3W`, the weekday nearest to `L-3`.
    LastWorkday { before: u32 },
    /// `15W`, the weekday (Monday to Friday) nearest to the given day within the same month.
    Workday(u32),
    /// `FRI#2`, the second Friday of the month.
    Nth { weekday: u32, nth: u32 },
    /// `FRIL`, the last Friday of the month.
    LastOf { weekday: u32 },
}

impl Item {
    /// Parses the item at `index` in a field's comma-separated list.
    pub fn parse(field: Field, list: &[&str], index: usize) -> Result<Item, CronError> {
        let text = list.get(index).copied().unwrap_or_default();
        let refused = |problem: String| CronError::item(field, text, problem);
        if text.is_empty() {
            return Err(CronError::item(field, &list.join(","), "contains an empty item: remove the extra comma"));
        }
        if text.starts_with('+') || text.contains('&') {
            let remedy = "to require both day fields, start the day-of-week field with `+`, as in `0 9 13 * +FRI`";
            return Err(refused(format!("has a misplaced `+` or `&`: {remedy}")));
        }
        if text.contains('%') {
            return Err(refused("has a modifier (`%`) that has no equivalent in Dwell's syntax".into()));
        }
        if is_star(field, text) {
            if list.len() > 1 {
                return Err(refused("already matches every value: remove the other items from the list".into()));
            }
            return Ok(Item::Every { step: 1 });
        }
        if let Some((base, step)) = text.split_once('/') {
            let others = if index == 0 { &list[1..] } else { &[] };
            return stepped(field, base, step, others).map_err(refused);
        }
        let special = match field {
            Field::DayOfMonth => day_of_month(text),
            Field::DayOfWeek => day_of_week(text),
            Field::Second | Field::Minute | Field::Hour | Field::Month => None,
        };
        if let Some(item) = special {
            return item.map_err(refused);
        }
        let range = if text.contains('-') { range(field, text) } else { single(field, text) };
        let (first, last) = range.map_err(refused)?;
        Ok(Item::Range { first, last, step: 1 })
    }

    /// Returns the matching values as a bit set. The set is empty for items that depend on the month.
    pub fn bits(self, field: Field) -> u64 {
        let (first, last, step) = match self {
            Item::Every { step } => (field.min(), field.min() + field.size() - 1, step),
            Item::Range { first, last, step } if first <= last => (first, last, step),
            Item::Range { first, last, step } => (first, last + field.size(), step),
            Item::LastDay { .. }
            | Item::LastWorkday { .. }
            | Item::Workday(_)
            | Item::Nth { .. }
            | Item::LastOf { .. } => return 0,
        };
        let values = (first..=last).step_by(step.max(1) as usize);
        values.fold(0, |bits, value| bits | 1 << ((value - field.min()) % field.size() + field.min()))
    }

    /// Returns the item in canonical form, in which no range wraps around.
    pub fn text(self, field: Field) -> String {
        let value = |value: u32| field.short_name(value).unwrap_or_else(|| value.to_string());
        let range = |first: u32, last: u32| match first == last {
            true => value(first),
            false => format!("{}-{}", value(first), value(last)),
        };
        match self {
            Item::Every { step: 1 } => "*".into(),
            Item::Every { step } => format!("*/{step}"),
            Item::Range { first, last, step: 1 } if first <= last => range(first, last),
            Item::Range { first, last, step } if first <= last => format!("{}/{step}", range(first, last)),
            Item::Range { first, last, step: 1 } => match field {
                Field::DayOfWeek => format!("{},{}", range(first, 7), range(1, last)),
                _ => format!("{},{}", range(first, field.max()), range(field.min(), last)),
            },
            Item::Range { .. } => {
                let bits = self.bits(field);
                let values = (0..u64::BITS).filter(|bit| bits & (1 << bit) != 0).map(value);
                values.collect::<Vec<_>>().join(",")
            }
            Item::LastDay { before: 0 } => "L".into(),
            Item::LastDay { before } => format!("L-{before}"),
            Item::LastWorkday { before: 0 } => "LW".into(),
            Item::LastWorkday { before } => format!("L-{before}W"),
            Item::Workday(day) => format!("{day}W"),
            Item::Nth { weekday, nth } => format!("{}#{nth}", value(weekday)),
            Item::LastOf { weekday } => format!("{}L", value(weekday)),
        }
    }
}

/// Returns whether the text is a wildcard: `*`, or `?` in either day field.
fn is_star(field: Field, text: &str) -> bool {
    text == "*" || text == "?" && field.is_day()
}

/// Returns the advice to write `replacement`. A day field gets no replacement, because schedulers number and combine
/// days differently.
fn remedy(field: Field, replacement: impl std::fmt::Display) -> String {
    if field.is_day() { SET_DIALECT.into() } else { format!("use `{replacement}`") }
}

/// Parses an item of the form `base/step`, such as `*/5`. If the item comes first in its comma-separated list, `others`
/// contains the items that follow it.
fn stepped(field: Field, base: &str, step: &str, others: &[&str]) -> Result<Item, String> {
    if step.is_empty() || !step.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("needs a single number after the `/`, as in `*/5` or `10-50/20`".into());
    }
    // Saturate on overflow. Such a step is out of range for every field anyway.
    let step: u32 = step.parse().unwrap_or(u32::MAX);
    if step == 0 {
        return Err("has a step of 0: use a step of at least 1".into());
    }
    if base.is_empty() {
        return Err(format!("needs `*` or a range before the `/`: {}", remedy(field, format!("*/{step}"))));
    }
    if is_star(field, base) {
        return every(field, step, others);
    }
    if !base.contains('-') {
        let (first, _) = single(field, base)?;
        if !field.is_day() && step > field.max() - first {
            return Err(format!("has a step that leaves the field, so it matches only {first}: use `{first}`"));
        }
        return Err(format!("has a step but no range: {SET_DIALECT}"));
    }
    let (first, last) = range(field, base)?;
    let span = if first <= last { last - first } else { last + field.size() - first };
    if step > 1 && step > span {
        return Err(format!("has a step larger than its range, so it matches only {first}: {}", remedy(field, first)));
    }
    Ok(Item::Range { first, last, step })
}

fn every(field: Field, step: u32, others: &[&str]) -> Result<Item, String> {
    if step < field.size() {
        return Ok(Item::Every { step });
    }
    let min = field.min();
    let largest = field.size() - 1;
    // Allow the crontab idiom `*/100,1-7` in the day-of-month field. `*/100` matches no additional days, but its
    // leading `*` makes cron require a match on both the day of the month and the day of the week. With `MON` as the
    // day of the week, the expression selects the first Monday of the month.
    let has_first_day = || others.iter().any(|other| range(field, other).is_ok_and(|(first, _)| first == min));
    if field == Field::DayOfMonth && has_first_day() {
        return Ok(Item::Every { step });
    }
    // An interval schedule is not suggested, because it would ignore the other fields.
    Err(format!("has a step larger than {largest}, so it matches only {min}: {}", remedy(field, min)))
}

fn day_of_month(text: &str) -> Option<Result<Item, String>> {
    if text.eq_ignore_ascii_case("L") {
        return Some(Ok(Item::LastDay { before: 0 }));
    }
    if text.eq_ignore_ascii_case("LW") || text.eq_ignore_ascii_case("WL") {
        return Some(Ok(Item::LastWorkday { before: 0 }));
    }
    if let Some(offset) = text.strip_prefix("L-").or_else(|| text.strip_prefix("l-")) {
        return Some(before_last_day(offset));
    }
    if text == "-1" || text.eq_ignore_ascii_case("last") {
        return Some(Err("is not supported: use `L` for the last day".into()));
    }
    let day = text.strip_suffix(['W', 'w'])?;
    if day.is_empty() || !day.bytes().all(|byte| byte.is_ascii_digit()) {
        let problem = "needs a single day before the `W`: use `15W` for the weekday nearest the 15th, or `LW` for the \
                       last weekday of the month";
        return Some(Err(problem.into()));
    }
    Some(single(Field::DayOfMonth, day).map(|(day, _)| Item::Workday(day)))
}

/// Parses the text after `L-`, such as `3` or `3W`.
pub fn before_last_day(offset: &str) -> Result<Item, String> {
    let nearest_to = offset.strip_suffix(['W', 'w']);
    let digits = nearest_to.unwrap_or(offset);
    let before =
        digits.parse::<u32>().ok().filter(|before| *before <= DAYS_BEFORE_LAST_MAX && !digits.starts_with('+'));
    let Some(before) = before else {
        return Err(format!("needs a number from 0 to {DAYS_BEFORE_LAST_MAX} after the `L-`, as in `L-1` or `L-1W`"));
    };
    Ok(if nearest_to.is_some() { Item::LastWorkday { before } } else { Item::LastDay { before } })
}

fn day_of_week(text: &str) -> Option<Result<Item, String>> {
    if text.eq_ignore_ascii_case("L") {
        return Some(Err("does not specify a day: use `SAT`, which is its meaning in Quartz".into()));
    }
    if let Some((day, nth)) = text.split_once('#') {
        if matches!(nth, "-1" | "L" | "last") && Field::DayOfWeek.named(day).is_some() {
            return Some(Err(format!("is not supported: use `{day}L` for the last such day of the month")));
        }
        let Ok(nth @ 1..=5) = nth.parse::<u32>() else {
            return Some(Err("needs a number from 1 to 5 after the `#`, as in `FRI#2` for the second Friday".into()));
        };
        if day.contains('-') {
            return Some(Err("cannot combine a range with `#`: list each day, as in `MON#2,TUE#2`".into()));
        }
        return Some(weekday(day).map(|weekday| Item::Nth { weekday, nth }));
    }
    let day = text.strip_suffix(['L', 'l'])?;
    if day.contains('-') {
        return Some(Err("cannot combine a range with `L`: list each day, as in `MONL,TUEL`".into()));
    }
    Some(weekday(day).map(|weekday| Item::LastOf { weekday }))
}

fn weekday(text: &str) -> Result<u32, String> {
    single(Field::DayOfWeek, text).map(|(day, _)| day)
}

fn single(field: Field, text: &str) -> Result<(u32, u32), String> {
    let value = value(field, text)?;
    let value = if field == Field::DayOfWeek { value % 7 } else { value };
    Ok((value, value))
}

/// Parses a range and returns its first and last values. A single value is also accepted.
fn range(field: Field, text: &str) -> Result<(u32, u32), String> {
    let Some((first, last)) = text.split_once('-') else { return single(field, text) };
    if first.is_empty() || last.is_empty() || last.contains('-') {
        return Err("is not a valid range: use one start and one end value, as in `1-5`".into());
    }
    let first = value(field, first)?;
    let last = value(field, last)?;
    Ok(match (field, first % 7, last) {
        (Field::DayOfWeek, 0, 0 | 7) if first == last || first == 7 => (0, 0),
        (Field::DayOfWeek, 0, 7) => (0, 6),
        (Field::DayOfWeek, first, 0) => (first, 7),
        (Field::DayOfWeek, first, last) => (first, last),
        _ => (first, last),
    })
}

/// Parses a number or a name.
pub fn value(field: Field, text: &str) -> Result<u32, String> {
    let min = field.min();
    let max = field.max();
    if text.is_empty() {
        return Err(format!("is missing a value: use a number from {min} to {max}"));
    }
    if let Some(value) = field.named(text) {
        return Ok(value);
    }
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return match text.parse() {
            Ok(value) if (min..=max).contains(&value) => Ok(value),
            Ok(value @ 1970..=2200) => Err(format!(
                "is out of range, and a year field is not supported: use {min} to {max}, and restrict the schedule \
                 to {value} with a start and end time (`--start-at`, `--end-at`)"
            )),
            Ok(24) if field == Field::Hour => Err("is out of range: use 0 to 23 (24:00 is 0 on the next day)".into()),
            _ => Err(format!("is out of range: use {min} to {max}")),
        };
    }
    if Field::DayOfWeek.named(text).is_some() {
        return Err("names a day of the week: move it to the last field".into());
    }
    if Field::Month.named(text).is_some() {
        return Err("names a month: move it to the next-to-last field".into());
    }
    if text.eq_ignore_ascii_case("H") {
        return Err("is unsupported Jenkins syntax: use a number, and spread firings with `--jitter`".into());
    }
    Err(match field {
        Field::Month => "is not a valid month: use 1 to 12, or a name such as `JAN`".into(),
        Field::DayOfWeek => "is not a valid day of the week: use 0 to 7, or a name such as `MON`".into(),
        _ => format!("is not a number: use {min} to {max}"),
    })
}
