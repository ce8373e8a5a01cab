//! Translates the expressions of other schedulers.

use super::foreign_field;
use crate::cron::dialect::CronDialect::{self, EventBridge, Kubernetes, Quartz, Spring};
use crate::cron::dialect::CronTranslation;
use crate::cron::error::{CronError, shown};
use crate::cron::expression::nickname;
use crate::cron::field::FIELDS;
use crate::cron::item::Item;
use crate::cron::selection::Selection;

pub fn translate(text: &str, dialect: CronDialect) -> Result<CronTranslation, CronError> {
    let (text, time_zone) = strip_wrapper(text, dialect);
    let words = fields(text, dialect)?;
    let [seconds, minutes, hours, dates, months, weekdays] =
        FIELDS.map(|field| foreign_field::parse(dialect, field, words[field as usize]));
    let seconds = seconds?;
    let minutes = minutes?;
    let hours = hours?;
    let dates = dates?;
    let months = months?;
    let weekdays = weekdays?;
    let [.., dates_word, _, weekdays_word] = words;
    let (dates_text, weekdays_text) = if needs_both_days(dialect, dates_word, weekdays_word)? {
        both_days(&dates, &weekdays)
    } else {
        (dates.list(), weekdays.list())
    };
    let texts = [seconds.text(), minutes.text(), hours.text(), dates_text, months.text(), weekdays_text];
    let expression = texts[usize::from(seconds.values() == [0])..].join(" ");
    let warnings = nearest_weekday_warning(dialect, &dates).into_iter().collect();
    Ok(CronTranslation { expression, time_zone, warnings, transition_warning: transition_warning(dialect, &hours) })
}

/// Removes EventBridge's `cron(...)` or Kubernetes' time zone prefix, and returns the rest and the time zone.
fn strip_wrapper(text: &str, dialect: CronDialect) -> (&str, Option<String>) {
    let stripped = match dialect {
        EventBridge => text.strip_prefix("cron(").and_then(|rest| Some((rest.strip_suffix(')')?, None))),
        Kubernetes => {
            let rest = text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ="));
            rest.and_then(|rest| rest.split_once(' ')).map(|(zone, rest)| (rest, Some(zone.to_owned())))
        }
        _ => None,
    };
    stripped.unwrap_or((text, None))
}

/// Returns the six fields from the second to the day of the week.
fn fields(text: &str, dialect: CronDialect) -> Result<[&str; 6], CronError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let (fields, year) = match (dialect, &words[..]) {
        (Kubernetes | Spring, [name, rest @ ..]) if name.starts_with('@') => {
            return fields(nickname(name, rest)?, Kubernetes);
        }
        (Kubernetes, &[minute, hour, date, month, day]) => (["0", minute, hour, date, month, day], "*"),
        (EventBridge, &[minute, hour, date, month, day, year]) => (["0", minute, hour, date, month, day], year),
        (Spring | Quartz, &[second, minute, hour, date, month, day]) => ([second, minute, hour, date, month, day], "*"),
        (Quartz, &[second, minute, hour, date, month, day, year]) => ([second, minute, hour, date, month, day], year),
        _ => {
            let expected = match dialect {
                Spring => "6 fields (second to day of week)",
                Quartz => "6 fields (second to day of week) and an optional year",
                EventBridge => "6 fields (minute to year)",
                _ => "5 fields (minute to day of week)",
            };
            return Err(CronError::DialectFields { dialect, expected, fields: words.len() });
        }
    };
    if year == "*" { Ok(fields) } else { Err(CronError::RestrictedYear { item: shown(year) }) }
}

/// Returns whether a day must match both day fields, rather than either.
fn needs_both_days(dialect: CronDialect, dates: &str, weekdays: &str) -> Result<bool, CronError> {
    if dialect.is_like_quartz() && (dates == "?") == (weekdays == "?") {
        return Err(CronError::QuestionMark { dialect });
    }
    // Unlike Vixie cron, robfig/cron finds a wildcard anywhere in a list, and does not count `*/2` as one.
    let is_wildcard = |item: &str| {
        let (base, step) = item.split_once('/').unwrap_or((item, "1"));
        matches!(base, "*" | "?") && step.parse() == Ok(1_u32)
    };
    Ok(dialect != Kubernetes || dates.split(',').chain(weekdays.split(',')).any(is_wildcard))
}

/// Returns day fields that match the days in both selections.
fn both_days(dates: &Selection, weekdays: &Selection) -> (String, String) {
    let plus = if dates.step().is_some() { "" } else { "+" };
    (dates.text(), if weekdays.is_all() { "*".to_owned() } else { format!("{plus}{}", weekdays.list()) })
}

fn transition_warning(dialect: CronDialect, hours: &Selection) -> Option<String> {
    let has_wildcard = hours.step().is_some();
    let theirs = match dialect {
        Quartz => "only at its second occurrence",
        EventBridge => "once",
        _ if has_wildcard => return None,
        _ => "twice",
    };
    let ours = match has_wildcard {
        true => "a repeated time twice",
        false => "a skipped time right after the gap, and a repeated time only at its first occurrence",
    };
    Some(format!(
        "at a daylight saving time transition, Dwell fires {ours}; {dialect} omits a skipped time and fires a \
         repeated time {theirs}"
    ))
}

fn nearest_weekday_warning(dialect: CronDialect, dates: &Selection) -> Option<String> {
    let has_nearest =
        dates.specials.iter().any(|item| matches!(item, Item::Workday(_) | Item::LastWorkday { before: 1.. }));
    (has_nearest && dialect != EventBridge).then(|| {
        format!(
            "`W` fires on the nearest weekday in every month that has the given day; {dialect} deviates from that \
             rule in some months"
        )
    })
}
