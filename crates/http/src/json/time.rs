//! Timestamps and durations. Both hold milliseconds, and round finer input up so that no message is due early.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// A time in RFC 3339 format, with a UTC offset. Responses use UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, format = DateTime, example = "2030-01-31T09:00:00Z")]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Converts a protobuf field in which 0 means unset.
    pub fn nonzero(at_ms: i64) -> Option<Timestamp> {
        (at_ms != 0).then_some(Timestamp(at_ms))
    }

    pub fn ms(self) -> i64 {
        self.0
    }
}

impl TryFrom<String> for Timestamp {
    type Error = String;

    fn try_from(text: String) -> Result<Timestamp, String> {
        let time: jiff::Timestamp = text.parse().map_err(|_| {
            let example = "2030-01-31T09:00:00Z";
            format!(
                "must be an RFC 3339 time with an offset, before the year 9999, such as {example} (got `{text:.64}`)"
            )
        })?;
        Ok(Timestamp(time.as_millisecond() + i64::from(time.subsec_nanosecond() % 1_000_000 > 0)))
    }
}

impl From<Timestamp> for String {
    fn from(time: Timestamp) -> String {
        format!("{:.3}", jiff::Timestamp::from_millisecond(time.0).unwrap_or(jiff::Timestamp::MAX))
    }
}

/// A duration such as `250ms`, `1h30m`, `7d` or `PT1H30M`. Responses use an integer followed by one of the units `d`,
/// `h`, `m`, `s` and `ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(into = "String")]
#[schema(value_type = String, example = "10m")]
pub struct Duration(pub i64);

impl Duration {
    /// Converts a protobuf field in which 0 means unset.
    pub fn nonzero(milliseconds: i64) -> Option<Duration> {
        (milliseconds != 0).then_some(Duration(milliseconds))
    }

    /// Returns the number of milliseconds.
    pub fn ms(self) -> i64 {
        self.0
    }
}

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        let text = super::string(deserializer, "a string with a unit, such as `30s` or `15m`")?;
        text.try_into().map_err(D::Error::custom)
    }
}

impl TryFrom<String> for Duration {
    type Error = String;

    fn try_from(text: String) -> Result<Duration, String> {
        let duration = dwell_proto::duration::parse(&text).map_err(|error| format!("{error} (got `{text:.64}`)"))?;
        Ok(Duration(i64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX)))
    }
}

impl From<Duration> for String {
    fn from(Duration(milliseconds): Duration) -> String {
        let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
        let exact = units.into_iter().find(|(unit_ms, _)| milliseconds != 0 && milliseconds % unit_ms == 0);
        let (unit_ms, unit) = exact.unwrap_or((1, "ms"));
        format!("{}{unit}", milliseconds / unit_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_of_a_millisecond_are_rounded_up() {
        assert_eq!(Timestamp::try_from("1970-01-01T01:00:01.0001+01:00".to_owned()), Ok(Timestamp(1001)));
        assert_eq!(Duration::try_from("1.0001s".to_owned()), Ok(Duration(1001)));
    }

    #[test]
    fn a_time_needs_an_offset() {
        assert!(Timestamp::try_from("2030-01-31T09:00:00".to_owned()).is_err());
    }

    #[test]
    fn durations_use_the_largest_exact_unit() {
        for text in ["0ms", "1500ms", "90s", "90m", "36h", "7d"] {
            assert_eq!(String::from(Duration::try_from(text.to_owned()).unwrap()), text);
        }
    }
}
