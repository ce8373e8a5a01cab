//! Expressions without a dialect: expands unambiguous shorthands, and detects signs of another scheduler's syntax.

use crate::cron::dialect::CronTranslation;
use crate::cron::error::{CronError, SET_DIALECT, shown};
use crate::cron::expression::Expression;
use crate::cron::field::{FIELDS, Field};
use crate::cron::item::{Item, value};

pub fn translate(text: &str) -> Result<CronTranslation, CronError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let expression = if Expression::parse(text).is_ok() {
        text.to_owned()
    } else {
        refuse_foreign_layout(&words)?;
        expand(&words)
    };
    let warnings = warnings(&words, &Expression::parse(&expression)?);
    Ok(CronTranslation { expression, time_zone: None, warnings, transition_warning: None })
}

/// Refuses layouts in which correcting a single field would give a valid expression with another meaning.
fn refuse_foreign_layout(words: &[&str]) -> Result<(), CronError> {
    let has_weekday = |word: &str| word.split([',', '-', '#']).any(|name| Field::DayOfWeek.named(name).is_some());
    match *words {
        [first, ..] if first.contains('=') => Ok(()),
        [first, ..] if first.starts_with("cron(") => Err(CronError::EventBridge),
        [_, _, _, _, _, .., last] if is_time_zone(last) => Err(CronError::ZoneSuffix { zone: shown(last) }),
        [_, _, "?", _, _, _] | [_, _, _, _, "?", _] => Err(CronError::EventBridge),
        [_, _, _, _, weekdays, "*"] if has_weekday(weekdays) => Err(CronError::EventBridge),
        _ => Ok(()),
    }
}

fn is_time_zone(word: &str) -> bool {
    let is_name = |part: &str| part.starts_with(char::is_alphabetic);
    word == "UTC" || word.contains('/') && word.split('/').all(is_name)
}

fn is_unrestricted(day_field: &str) -> bool {
    matches!(day_field, "*" | "?")
}

fn expand(words: &[&str]) -> String {
    let ([_, _, _, _, weekdays] | [_, _, _, _, _, weekdays]) = words else { return words.join(" ") };
    let expand_field = |(&field, word): (&Field, &&str)| {
        // Schedulers disagree on where the week ends, and on how a stepped day of the month combines with a weekday.
        if field == Field::DayOfWeek || field == Field::DayOfMonth && !is_unrestricted(weekdays) {
            return (*word).to_owned();
        }
        let expand_item = |item: &str| open_step(field, item).map_or_else(|| item.to_owned(), |item| item.text(field));
        word.split(',').map(expand_item).collect::<Vec<_>>().join(",")
    };
    FIELDS[FIELDS.len() - words.len()..].iter().zip(words).map(expand_field).collect::<Vec<_>>().join(" ")
}

/// Parses a step without an end (`5/15`), or a step that spans exactly one cycle of the field (`*/60`).
fn open_step(field: Field, text: &str) -> Option<Item> {
    let (base, step) = text.split_once('/')?;
    let first = if base == "*" { field.min() } else { value(field, base).ok()? };
    let step: u32 = step.parse().ok().filter(|step| *step > 0)?;
    if step == field.size() && field != Field::DayOfMonth {
        return Some(Item::Range { first, last: first, step: 1 });
    }
    let item = if first == field.min() { Item::Every { step } } else { Item::Range { first, last: field.max(), step } };
    (step == 1 || step <= field.max() - first).then_some(item)
}

fn warnings(words: &[&str], expression: &Expression) -> Vec<String> {
    let [.., dates, _, weekdays] = *words else { return Vec::new() };
    let mut warnings = Vec::new();
    let is_numbered = |item: &str| item.starts_with(|digit: char| digit.is_ascii_digit()) || item.contains('/');
    if (dates == "?" || words.len() == FIELDS.len()) && weekdays.trim_start_matches('+').split(',').any(is_numbered) {
        warnings.push(format!(
            "day of week `{}` counts from Sunday = 0, but Quartz and EventBridge count from Sunday = 1, and Spring \
             steps from Monday; if the expression comes from another scheduler, {SET_DIALECT}",
            shown(weekdays)
        ));
    }
    if !is_unrestricted(dates) && !is_unrestricted(weekdays) && !weekdays.starts_with('+') {
        let rule = match expression.needs_both_days() {
            true => "both day fields must match because one starts with `*`, but Kubernetes may need only one",
            false => {
                "the schedule fires if either day field matches (`+` before the day of week requires both, as in Spring)"
            }
        };
        warnings.push(format!("{rule}; if the expression comes from another scheduler, {SET_DIALECT}"));
    }
    warnings
}
