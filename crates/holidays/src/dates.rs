//! The values of date properties.

use jiff::civil::{Date, DateTime};

use crate::error::Problem;

/// Parses `20270101`, `20270101T090000` or `20270101T090000Z`. A date means its midnight.
///
/// The form decides, because files omit `VALUE=DATE`.
pub fn parse(property: &'static str, value: &str) -> Result<DateTime, Problem> {
    date_time(value.trim()).ok_or_else(|| Problem::InvalidValue { property, value: value.to_owned() })
}

fn date_time(value: &str) -> Option<DateTime> {
    let (date, time) = value.split_once('T').unwrap_or((value, "000000"));
    let time = time.strip_suffix('Z').unwrap_or(time);
    let is_digits = |text: &str, length: usize| text.len() == length && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(date, 8) || !is_digits(time, 6) {
        return None;
    }

    format!("{date}T{time}").parse().ok()
}

/// Returns `first` and the dates after it.
pub fn starting_at(first: Date) -> impl Iterator<Item = Date> {
    std::iter::successors(Some(first), |date| date.tomorrow().ok())
}
