//! Parsing and formatting of times and durations.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The range of Unix timestamps that were probably given in seconds instead of milliseconds. Interpreted as seconds,
/// these values cover the years 1973 to 5138. Interpreted as milliseconds, none is later than 1973.
const LIKE_SECONDS: std::ops::Range<i64> = 100_000_000..100_000_000_000;
/// The length of a date such as `2030-01-01`.
const DATE_BYTES: usize = 10;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// Parses a duration such as `5s`, `1h 30m`, `PT5M` or `0`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    dwell_client::duration::parse(text).map_err(|error| error.to_string())
}

/// Parses a time and returns it in milliseconds since the Unix epoch. Accepts an integer or an RFC 3339 timestamp such
/// as `2030-01-01T13:00:00+01:00`.
pub fn parse_time_ms(text: &str) -> Result<i64, String> {
    if let Ok(number) = text.parse::<i64>() {
        if LIKE_SECONDS.contains(&number) {
            return Err(format!(
                "{number} looks like Unix seconds; use milliseconds ({number}000) or a time such as {}",
                format_time_ms(number * 1000)
            ));
        }
        return Ok(number);
    }
    let (local, offset_s) = split_offset(text)?;
    let explain = |error| {
        format!(
            "{error}; expected a time such as 2030-01-01T12:00:00Z or 2030-01-01T13:00:00+01:00, or Unix milliseconds"
        )
    };
    let time = humantime::parse_rfc3339_weak(local.trim_end()).map_err(explain)?;
    let Some(offset_s) = offset_s else {
        return Err(format!(
            "{text} has no time zone; append its UTC offset as +HH:MM or -HH:MM, or Z if it is in UTC"
        ));
    };
    Ok(since_epoch_ms(time) - offset_s * 1000)
}

/// Splits a timestamp into a local time and an optional UTC offset in seconds.
fn split_offset(text: &str) -> Result<(&str, Option<i64>), String> {
    // Skip the date, which also contains hyphens.
    let Some(sign) = text.rfind(['+', '-']).filter(|position| *position > DATE_BYTES) else {
        return Ok((text, text.ends_with('Z').then_some(0)));
    };
    let digits = text[sign + 1..].replace(':', "");
    let is_number = digits.len() == 4 && digits.bytes().all(|byte| byte.is_ascii_digit());
    let number = digits.parse::<i64>().ok().filter(|_| is_number);
    let Some((hours @ 0..24, minutes @ 0..60)) = number.map(|number| (number / 100, number % 100)) else {
        return Err(format!("`{}` is not a valid UTC offset; expected an offset such as +01:00", &text[sign..]));
    };
    let offset_s = (hours * 60 + minutes) * 60;
    Ok((&text[..sign], Some(if text[sign..].starts_with('-') { -offset_s } else { offset_s })))
}

/// Returns the number of milliseconds since the Unix epoch. The result is negative for times before the epoch.
pub fn since_epoch_ms(time: SystemTime) -> i64 {
    let microseconds = |duration: Duration| i64::try_from(duration.as_micros()).unwrap_or(i64::MAX);
    let since_us = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => microseconds(after),
        Err(before) => -microseconds(before.duration()),
    };
    since_us.div_euclid(1000)
}

/// Formats a Unix timestamp as a UTC time with millisecond precision. Returns `-` for zero, which means unset.
pub fn format_time_ms(milliseconds: i64) -> String {
    match u64::try_from(milliseconds) {
        Ok(0) | Err(_) => "-".into(),
        Ok(after) => match UNIX_EPOCH.checked_add(Duration::from_millis(after)) {
            // `humantime` cannot format years after 9999.
            Some(time) if after < 253_402_300_800_000 => humantime::format_rfc3339_millis(time).to_string(),
            _ => milliseconds.to_string(),
        },
    }
}

/// Formats a time with its weekday, at the given offset from UTC.
pub fn format_wall_time(milliseconds: i64, utc_offset_s: i32) -> String {
    let wall_s = milliseconds.div_euclid(1000).saturating_add(utc_offset_s.into());
    let weekday = WEEKDAYS[wall_s.div_euclid(24 * 60 * 60).rem_euclid(7) as usize];
    let shown = format_time_ms(wall_s.saturating_mul(1000));
    // Keep only the date and whole seconds, as in `2030-01-01T12:00:00`.
    let shown = shown.get(..19).map_or(shown.clone(), |time| time.replace('T', " "));
    format!("{weekday} {shown} {}", format_offset(utc_offset_s))
}

/// Formats an offset from UTC, such as `+01:00`.
pub fn format_offset(utc_offset_s: i32) -> String {
    let (sign, seconds) = (if utc_offset_s < 0 { '-' } else { '+' }, utc_offset_s.unsigned_abs());
    let rest = if seconds % 60 == 0 { String::new() } else { format!(":{:02}", seconds % 60) };
    format!("{sign}{:02}:{:02}{rest}", seconds / 3600, seconds / 60 % 60)
}

/// Formats a duration. The largest unit is the day, because months vary in length.
pub fn format_duration_ms(milliseconds: i64) -> String {
    let (days, rest) = (milliseconds.unsigned_abs() / DAY_MS, milliseconds.unsigned_abs() % DAY_MS);
    let rest_text = humantime::format_duration(Duration::from_millis(rest)).to_string();
    match (days, rest) {
        (0, _) => rest_text,
        (days, 0) => format!("{days}d"),
        (days, _) => format!("{days}d {rest_text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_a_date_or_milliseconds() {
        assert_eq!(parse_time_ms("1970-01-01T00:00:01Z"), Ok(1000));
        assert_eq!(parse_time_ms("1970-01-01 00:00:01.5Z"), Ok(1500));
        assert_eq!(parse_time_ms("1234"), Ok(1234));
        assert!(parse_time_ms("tomorrow").unwrap_err().contains("2030-01-01"));
    }

    #[test]
    fn a_time_may_have_an_offset() {
        let utc = parse_time_ms("2026-12-02T08:00:00Z");
        assert!(utc.is_ok());
        for text in ["2026-12-02T09:00:00+01:00", "2026-12-02 03:00:00.000 -05:00", "2026-12-02T13:45:00+0545"] {
            assert_eq!(parse_time_ms(text), utc, "{text}");
        }
        for wrong in ["2026-12-02T09:00:00+1", "2026-12-02T09:00:00+24:00", "2026-12-02T09:00:00+01:60"] {
            let refused = parse_time_ms(wrong).unwrap_err();
            assert!(refused.contains("is not a valid UTC offset; expected an offset such as +01:00"), "{refused}");
        }
    }

    #[test]
    fn a_time_without_its_zone_is_refused() {
        let refused = parse_time_ms("2026-12-25T09:00:00").unwrap_err();
        let expected = "2026-12-25T09:00:00 has no time zone; append its UTC offset as +HH:MM or -HH:MM, or Z if \
                        it is in UTC";
        assert_eq!(refused, expected);
    }

    #[test]
    fn timestamps_in_seconds_are_rejected() {
        let refused = parse_time_ms("1796198400").unwrap_err();
        let expected = "1796198400 looks like Unix seconds; use milliseconds (1796198400000) or a time such as \
                        2026-12-02T08:00:00.000Z";
        assert_eq!(refused, expected);
        assert_eq!(parse_time_ms("1796198400000"), Ok(1_796_198_400_000));
    }

    #[test]
    fn a_wall_clock_is_shown_with_its_weekday_and_offset() {
        let at_ms = 1_796_198_400_000;
        assert_eq!(format_wall_time(at_ms, 3600), "Wed 2026-12-02 09:00:00 +01:00");
        assert_eq!(format_wall_time(at_ms, -34_200), "Tue 2026-12-01 22:30:00 -09:30");
        assert_eq!(format_offset(-75), "-00:01:15");
    }

    #[test]
    fn a_duration_has_a_unit() {
        assert_eq!(parse_duration("1h 30m"), Ok(Duration::from_secs(5400)));
        assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
        assert!(parse_duration("5").unwrap_err().contains("5s"));
    }

    #[test]
    fn a_long_duration_is_shown_in_days() {
        let hour_ms = 3_600_000;
        for (milliseconds, shown) in [(0, "0s"), (-1500, "1s 500ms"), (24 * hour_ms, "1d"), (9601 * hour_ms, "400d 1h")]
        {
            assert_eq!(format_duration_ms(milliseconds), shown);
        }
    }

    #[test]
    fn times_are_shown_to_the_millisecond() {
        assert_eq!(format_time_ms(1500), "1970-01-01T00:00:01.500Z");
        assert_eq!(format_time_ms(0), "-");
        assert_eq!(format_time_ms(i64::MAX), i64::MAX.to_string());
    }
}
