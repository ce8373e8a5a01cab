//! English descriptions of cron expressions.

use super::error::CronError;
use super::expression::Expression;
use super::field::FIELDS;
use super::item::Item;
use super::selection::Selection;

/// The largest number of times of day to list individually.
const LISTED_TIMES_MAX: usize = 6;

/// Describes a stored or [translated](crate::translate_cron) expression in English, such as "at 09:00, on day 13 of the
/// month or on Friday". The words "or" and "and" appear only between the two day fields.
///
/// # Errors
/// Fails if the expression has a syntax error.
pub fn describe_cron(expression: &str) -> Result<String, CronError> {
    let expression = Expression::parse(expression)?;
    let [seconds, minutes, hours, dates, months, weekdays] =
        FIELDS.map(|field| Selection::new(field, expression.items(field)));
    let times = times_of_day(&seconds, &minutes, &hours);
    let days = days(&dates, &weekdays, expression.needs_both_days());
    Ok(if months.is_all() { format!("{times}, {days}") } else { format!("{times}, {days}, in {}", list(&months)) })
}

fn times_of_day(seconds: &Selection, minutes: &Selection, hours: &Selection) -> String {
    if let ([second], [minute]) = (&seconds.values()[..], &minutes.values()[..])
        && hours.values().len() <= LISTED_TIMES_MAX
    {
        let second = if *second == 0 { String::new() } else { format!(":{second:02}") };
        let times: Vec<_> = hours.values().iter().map(|hour| format!("{hour:02}:{minute:02}{second}")).collect();
        return format!("at {}", times.join(", "));
    }
    let fields = [seconds, minutes, hours].into_iter().skip(usize::from(seconds.values() == [0]));
    let text = fields.map(time_field).collect::<Vec<_>>().join(" of ");
    if text.starts_with("every") { text } else { format!("at {text}") }
}

fn time_field(selection: &Selection) -> String {
    let field = selection.field;
    match selection.step() {
        Some(1) => format!("every {field}"),
        // Other steps leave a shorter gap where the field starts over, so they are listed.
        Some(step) if field.size().is_multiple_of(step) => format!("every {} {field}", ordinal(step)),
        _ => format!("{field}{} {}", plural(selection), list(selection)),
    }
}

fn days(dates: &Selection, weekdays: &Selection, needs_both: bool) -> String {
    let noun = if dates.bits == 0 { String::new() } else { format!("day{} ", plural(dates)) };
    let on_dates = format!("on {noun}{} of the month", list(dates));
    let on_weekdays = format!("on {}", list(weekdays));
    match (dates.is_all(), weekdays.is_all()) {
        (true, true) => "every day".into(),
        _ if !needs_both => format!("{on_dates} or {on_weekdays}"),
        (true, false) => on_weekdays,
        (false, true) => on_dates,
        (false, false) => format!("{on_dates} and only {on_weekdays}"),
    }
}

fn list(selection: &Selection) -> String {
    let name = |value: u32| selection.field.name(value).map_or_else(|| value.to_string(), str::to_owned);
    let describe = |item| match item {
        Item::Every { step } => format!("every {} {}", ordinal(step), selection.field),
        Item::Range { first, last, .. } if first == last => name(first),
        Item::Range { first, last, .. } => format!("{} to {}", name(first), name(last)),
        Item::LastDay { before: 0 } => "the last day".into(),
        Item::LastDay { before } => format!("the {} to last day", ordinal(before + 1)),
        Item::LastWorkday { before: 0 } => "the last weekday".into(),
        Item::LastWorkday { before } => format!("the weekday nearest the {} to last day", ordinal(before + 1)),
        Item::Workday(day) => format!("the weekday nearest day {day}"),
        Item::Nth { weekday, nth } => format!("the {} {} of the month", ordinal(nth), name(weekday)),
        Item::LastOf { weekday } => format!("the last {} of the month", name(weekday)),
    };
    selection.items().into_iter().map(describe).collect::<Vec<_>>().join(", ")
}

fn plural(selection: &Selection) -> &'static str {
    if selection.bits.count_ones() > 1 { "s" } else { "" }
}

fn ordinal(number: u32) -> String {
    let suffix = match (number / 10, number % 10) {
        (1, _) | (_, 0 | 4..) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        (_, 3) => "rd",
    };
    format!("{number}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Temporal Server 1.31.0 silently reads `0 9 1-7 * MON` as the first Monday of the month.
    #[test]
    fn the_description_says_how_the_day_fields_combine() {
        assert_eq!(describe_cron("0 9 1-7 * MON").unwrap(), "at 09:00, on days 1 to 7 of the month or on Monday");
        let both = describe_cron("0 9 1-7 * +MON").unwrap();
        assert_eq!(both, "at 09:00, on days 1 to 7 of the month and only on Monday");
    }

    #[test]
    fn every_kind_of_item_is_described() {
        for (expression, description) in [
            ("*/15 * * * *", "every 15th minute of every hour, every day"),
            ("*/25 9-17 * * 1-5", "at minutes 0, 25, 50 of hours 9 to 17, on Monday to Friday"),
            ("5 * */2 * * *", "at second 5 of every minute of every 2nd hour, every day"),
            ("30 0 9,17 L,LW * *", "at 09:00:30, 17:00:30, on the last day, the last weekday of the month"),
            ("0 9 L-1 * *", "at 09:00, on the 2nd to last day of the month"),
            ("0 9 L-2W * *", "at 09:00, on the weekday nearest the 3rd to last day of the month"),
            ("0 9 15W * *", "at 09:00, on the weekday nearest day 15 of the month"),
            ("0 9 * * 7#3,5L", "at 09:00, on the 3rd Sunday of the month, the last Friday of the month"),
            ("@yearly", "at 00:00, on day 1 of the month, in January"),
        ] {
            assert_eq!(describe_cron(expression).unwrap(), description);
        }
    }
}
