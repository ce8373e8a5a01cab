//! The text form of a rate limit: `COUNT/DURATION`, such as `100/s` or `10/5m`.

use std::time::Duration;

use crate::duration::{self, DurationError};
use crate::limits::{RATE_COUNT_MAX, RATE_INTERVAL_MS_MAX, RATE_INTERVAL_MS_MIN};
use crate::v1::RateLimit;

const INTERVAL_MIN: Duration = Duration::from_millis(RATE_INTERVAL_MS_MIN);
const INTERVAL_MAX: Duration = Duration::from_millis(RATE_INTERVAL_MS_MAX);

/// An error from parsing a rate.
#[derive(Debug, thiserror::Error)]
pub enum RateError {
    /// The text does not have the form `COUNT/DURATION`.
    #[error("expected COUNT/DURATION, such as 100/s or 10/5m (got `{0}`)")]
    Syntax(String),
    /// The count is not a whole number, or is out of range.
    #[error("the count must be a whole number from 1 to {RATE_COUNT_MAX} (got `{0}`)")]
    Count(String),
    /// The interval is not a duration.
    #[error("the interval {0}")]
    Interval(#[from] DurationError),
    /// The interval is out of range, or has a fraction of a millisecond.
    #[error("the interval must be from 100ms to 31d, in whole milliseconds (got `{0}`)")]
    IntervalRange(String),
}

/// Parses `COUNT/DURATION` as a rate limit with a burst of 1. A unit without a number means one of that unit.
///
/// # Errors
///
/// Fails if the text is malformed, the count is not from 1 to 1,000,000, or the interval is not from 100 ms to 31 days.
pub fn parse(text: &str) -> Result<RateLimit, RateError> {
    let parts = text.split_once('/').map(|(count, interval)| (count.trim(), interval.trim()));
    let Some((count, interval)) = parts.filter(|(_, interval)| !interval.is_empty()) else {
        return Err(RateError::Syntax(text.to_owned()));
    };
    let Ok(count @ 1..=RATE_COUNT_MAX) = count.parse::<u32>() else { return Err(RateError::Count(count.to_owned())) };
    let implied = if interval.chars().all(char::is_alphabetic) { "1" } else { "" };
    let length = duration::parse(&format!("{implied}{interval}"))?;
    if !(INTERVAL_MIN..=INTERVAL_MAX).contains(&length) || length.subsec_nanos() != length.subsec_millis() * 1_000_000 {
        return Err(RateError::IntervalRange(interval.to_owned()));
    }
    Ok(RateLimit { count, interval_ms: length.as_millis() as i64, burst: 1 })
}

/// Formats the count and interval of a rate limit in the form that [`parse`] accepts.
pub fn format(limit: RateLimit) -> String {
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let (unit, unit_ms) = units.into_iter().find(|&(_, unit_ms)| limit.interval_ms % unit_ms == 0).unwrap_or(("ms", 1));
    match limit.interval_ms / unit_ms {
        1 => format!("{}/{unit}", limit.count),
        number => format!("{}/{number}{unit}", limit.count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_round_trip() {
        for (text, count, interval_ms) in [
            ("100/s", 100, 1000),
            ("10/5m", 10, 300_000),
            ("1/100ms", 1, 100),
            ("1000000/31d", RATE_COUNT_MAX, 2_678_400_000),
        ] {
            let limit = parse(text).unwrap();
            assert_eq!(limit, RateLimit { count, interval_ms, burst: 1 });
            assert_eq!(format(limit), text);
        }
    }

    #[test]
    fn the_interval_is_any_duration() {
        for text in ["5/h", "5/60m", "5/PT1H", " 5 / 1h "] {
            assert_eq!(format(parse(text).unwrap()), "5/h", "{text}");
        }
    }

    #[test]
    fn errors_identify_the_invalid_part() {
        for text in ["", "100", "100/"] {
            assert!(matches!(parse(text), Err(RateError::Syntax(_))), "{text}");
        }
        for text in ["/s", "0/s", "-1/s", "0.5/s", "1000001/s"] {
            assert!(matches!(parse(text), Err(RateError::Count(_))), "{text}");
        }
        for text in ["1/M", "1/-1s", "1/s/s"] {
            assert!(matches!(parse(text), Err(RateError::Interval(_))), "{text}");
        }
        for text in ["1/0s", "1/99ms", "1/32d"] {
            assert!(matches!(parse(text), Err(RateError::IntervalRange(_))), "{text}");
        }
    }
}
