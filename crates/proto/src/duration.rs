//! The text form of a duration, shared by flags, configuration files and SDKs.
//!
//! `docs/concepts/time.md` describes the grammar, and `sdks/conformance/durations.txt` holds the vectors that every
//! implementation must pass. `humantime` is not used because it lacks ISO 8601 and reads `5M` as 152 days.

use std::time::Duration;

const MILLISECOND_NS: u128 = 1_000_000;
const SECOND_NS: u128 = 1000 * MILLISECOND_NS;
const MINUTE_NS: u128 = 60 * SECOND_NS;
const HOUR_NS: u128 = 60 * MINUTE_NS;
const DAY_NS: u128 = 24 * HOUR_NS;
const WEEK_NS: u128 = 7 * DAY_NS;

/// The longest duration that the API's `int64` millisecond fields can hold.
const DURATION_NS_MAX: u128 = i64::MAX as u128 * MILLISECOND_NS;
const FRACTION_DIGITS_MAX: usize = 9;

const UNITS: [(&[&str], u128); 8] = [
    (&["ns", "nsec", "nanos"], 1),
    (&["us", "µs", "usec"], 1000),
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], MILLISECOND_NS),
    (&["s", "sec", "secs", "second", "seconds"], SECOND_NS),
    (&["m", "min", "mins", "minute", "minutes"], MINUTE_NS),
    (&["h", "hr", "hrs", "hour", "hours"], HOUR_NS),
    (&["d", "day", "days"], DAY_NS),
    (&["w", "wk", "wks", "week", "weeks"], WEEK_NS),
];
const CALENDAR_UNITS: [&str; 8] = ["mo", "month", "months", "y", "yr", "yrs", "year", "years"];

/// The reason that text is not a duration. The message is meant to follow the name of the flag or field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text does not follow the grammar.
    #[error("must be a duration such as 250ms, 5s, 15m, 1h 30m or PT15M")]
    Malformed,
    /// The duration has a minus sign.
    #[error("must not be negative")]
    Negative,
    /// The unit is `M`, which means minutes in some programs and months in others.
    #[error("must not use the ambiguous unit `M`: use `m` for minutes, or days such as 30d instead of months")]
    AmbiguousUnit,
    /// The duration counts months or years.
    #[error("must not use months or years, which vary in length: use days, such as 30d or 365d")]
    CalendarUnit,
    /// The duration exceeds `i64::MAX` milliseconds.
    #[error("must be at most {}ms", i64::MAX)]
    TooLong,
}

/// Parses a duration such as `250ms`, `1h 30m`, `1.5 days`, `0`, or ISO 8601's `PT1H30M`. A day is 24 hours.
///
/// # Errors
/// Fails if the text is malformed or negative, uses months, years or the unit `M`, or exceeds `i64::MAX` milliseconds.
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let text = text.trim_ascii();
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let total_ns = match unsigned.strip_prefix(['P', 'p']) {
        Some(designators) => iso_8601_ns(&designators.to_ascii_uppercase().replace(',', "."))?,
        None if unsigned == "0" => 0,
        None => with_units_ns(unsigned)?,
    };
    if text.starts_with('-') {
        return Err(DurationError::Negative);
    }
    if total_ns > DURATION_NS_MAX {
        return Err(DurationError::TooLong);
    }
    Ok(Duration::from_nanos_u128(total_ns))
}

fn with_units_ns(mut text: &str) -> Result<u128, DurationError> {
    let mut total_ns = 0_u128;
    loop {
        let (number, rest) = split_number(text);
        let rest = rest.trim_ascii_start();
        let (unit, rest) = rest.split_at(rest.find(|letter: char| !letter.is_alphabetic()).unwrap_or(rest.len()));
        total_ns = total_ns.saturating_add(scale(number, unit_ns(unit)?)?);
        text = rest.trim_ascii_start();
        if text.is_empty() {
            return Ok(total_ns);
        }
    }
}

fn unit_ns(unit: &str) -> Result<u128, DurationError> {
    match UNITS.iter().find(|(names, _)| names.contains(&unit)) {
        Some((_, unit_ns)) => Ok(*unit_ns),
        None if unit == "M" => Err(DurationError::AmbiguousUnit),
        None if CALENDAR_UNITS.contains(&unit) => Err(DurationError::CalendarUnit),
        None => Err(DurationError::Malformed),
    }
}

/// Parses the upper-case text that follows the `P` of an ISO 8601 duration.
fn iso_8601_ns(text: &str) -> Result<u128, DurationError> {
    if text.is_empty() || text.ends_with('T') {
        return Err(DurationError::Malformed);
    }
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    if split_number(date).1.starts_with(['Y', 'M']) {
        return Err(DurationError::CalendarUnit);
    }
    let date_ns = designated_ns(date, &[('W', WEEK_NS), ('D', DAY_NS)])?;
    let time_ns = designated_ns(time, &[('H', HOUR_NS), ('M', MINUTE_NS), ('S', SECOND_NS)])?;
    Ok(date_ns.saturating_add(time_ns))
}

/// Adds up numbers that are each followed by one of `designators`, in that order.
fn designated_ns(mut text: &str, designators: &[(char, u128)]) -> Result<u128, DurationError> {
    let mut total_ns = 0_u128;
    for &(designator, unit_ns) in designators {
        let (number, rest) = split_number(text);
        if let Some(rest) = rest.strip_prefix(designator) {
            total_ns = total_ns.saturating_add(scale(number, unit_ns)?);
            text = rest;
        }
    }
    if text.is_empty() { Ok(total_ns) } else { Err(DurationError::Malformed) }
}

fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|digit: char| !digit.is_ascii_digit() && digit != '.').unwrap_or(text.len()))
}

/// Multiplies a decimal number by a unit, saturating on overflow.
fn scale(number: &str, unit_ns: u128) -> Result<u128, DurationError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    if whole.is_empty() || fraction.len() > FRACTION_DIGITS_MAX {
        return Err(DurationError::Malformed);
    }
    let numerator: u128 = fraction.parse().map_err(|_| DurationError::Malformed)?;
    let fraction_ns = numerator * unit_ns / 10_u128.pow(fraction.len() as u32);
    Ok(whole.parse().unwrap_or(u128::MAX).saturating_mul(unit_ns).saturating_add(fraction_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shared_vectors_pass() {
        let vectors = include_str!("../../../sdks/conformance/durations.txt");
        for line in vectors.lines().filter(|line| !line.starts_with('#')) {
            let (expected, texts) = line.split_once(" <- ").unwrap();
            for text in texts.split('|') {
                match parse(text) {
                    Ok(duration) => assert_eq!(duration.as_nanos().to_string(), expected, "{text:?}"),
                    Err(error) => assert!(error.to_string().starts_with(expected), "{text:?}: {error}"),
                }
            }
        }
    }
}
