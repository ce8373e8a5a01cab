//! Parsing of durations, and formatting of times and durations.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const WEEKDAYS: [&str; 7] = ["Thu", "Fri", "Sat", "Sun", "Mon", "Tue", "Wed"];

/// Parses a duration such as `5s`, `1h 30m`, `PT5M` or `0`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    dwell_client::duration::parse(text).map_err(|error| error.to_string())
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
    let sign = if utc_offset_s < 0 { '-' } else { '+' };
    let seconds = utc_offset_s.unsigned_abs();
    let rest = if seconds.is_multiple_of(60) { String::new() } else { format!(":{:02}", seconds % 60) };
    format!("{sign}{:02}:{:02}{rest}", seconds / 3600, seconds / 60 % 60)
}

/// Formats a duration. The largest unit is the day, because months vary in length.
pub fn format_duration_ms(milliseconds: i64) -> String {
    let days = milliseconds.unsigned_abs() / DAY_MS;
    let rest = milliseconds.unsigned_abs() % DAY_MS;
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
