//! The headers that delay a message.

use dwell_client::PublishMessage;

use crate::arguments::reader::DURATION_MS_MAX;
use crate::codec::{Table, Value};
use crate::error::Failure;

/// RabbitMQ's header for a delay in milliseconds. It applies only at delayed exchanges.
pub const X_DELAY: &str = "x-delay";
/// A delay in milliseconds that applies on any exchange.
pub const DELAY: &str = "x-dwell-delay";
/// A due time that applies on any exchange: an AMQP timestamp, or milliseconds since the Unix epoch.
pub const DELIVER_AT: &str = "x-dwell-deliver-at";

/// The delay that a message's headers request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// A delay in milliseconds that applies only if the message reaches a delayed exchange.
    AtDelayedExchange(i64),
    /// A delay in milliseconds.
    After(i64),
    /// A due time in milliseconds since the Unix epoch.
    Until(i64),
}

impl Delay {
    /// Reads the delay headers. A positive delay takes precedence over `x-dwell-deliver-at`, so that a consumer can
    /// retry a message without removing its old due time. Delayed exchanges apply `x-delay` in any case.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` if one of Dwell's own headers is invalid. An invalid `x-delay` means no delay, as
    /// in RabbitMQ.
    pub fn requested_by(headers: &Table) -> Result<Option<Delay>, Failure> {
        match headers.get(DELAY).map(|value| number(&value).ok_or_else(|| not_a_number(DELAY, &value))).transpose()? {
            None | Some(..=0) => {}
            Some(delay_ms @ 1..=DURATION_MS_MAX) => return Ok(Some(Delay::After(delay_ms))),
            Some(delay_ms) => {
                return Err(Failure::precondition(format!(
                    "invalid header '{DELAY}': must be at most {DURATION_MS_MAX} ms, or 10 years (got {delay_ms})"
                )));
            }
        }
        Ok(match headers.get(DELIVER_AT) {
            Some(Value::Timestamp(seconds)) => {
                Some(Delay::Until(i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1000)))
            }
            Some(value) => Some(Delay::Until(number(&value).ok_or_else(|| not_a_number(DELIVER_AT, &value))?)),
            None => delay_ms(headers, X_DELAY).map(Delay::AtDelayedExchange),
        })
    }

    /// Sets the delay on a message.
    pub fn apply_to(self, message: PublishMessage) -> PublishMessage {
        match self {
            Delay::AtDelayedExchange(delay_ms) => message.x_delay_ms(delay_ms),
            Delay::After(delay_ms) => message.delay_ms(delay_ms),
            Delay::Until(at_ms) => message.deliver_at_ms(at_ms),
        }
    }
}

/// Returns the delay in the header `name`, or `None` if the header is missing, invalid or out of range.
pub fn delay_ms(headers: &Table, name: &str) -> Option<i64> {
    number(&headers.get(name)?).filter(|delay_ms| (1..=DURATION_MS_MAX).contains(delay_ms))
}

/// Converts a numeric header, or a string that holds an integer, to a number.
pub fn number(value: &Value) -> Option<i64> {
    match value {
        Value::Integer(number) => Some(*number),
        Value::Float(number) if number.is_finite() => Some(*number as i64),
        Value::Text(text) | Value::Bytes(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    }
}

/// Returns the error for a header that should hold a number of milliseconds.
pub fn not_a_number(name: &str, value: &Value) -> Failure {
    let got = value.as_text().map_or_else(|| value.type_name().to_owned(), |text| format!("'{text}'"));
    Failure::precondition(format!("invalid header '{name}': must be a number of milliseconds (got {got})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    fn requested(headers: &[(&str, Value)]) -> Result<Option<Delay>, String> {
        let mut table = TableWriter::default();
        headers.iter().for_each(|(name, value)| table.value(name, value));
        Delay::requested_by(&table.finish()).map_err(|failure| failure.reason)
    }

    #[test]
    fn x_delay_accepts_positive_numbers_and_numeric_strings() {
        for value in [Value::Integer(500), Value::Float(500.9), Value::Text("500".into()), Value::Bytes("500".into())] {
            assert_eq!(requested(&[(X_DELAY, value)]), Ok(Some(Delay::AtDelayedExchange(500))));
        }
        for value in [Value::Integer(-500), Value::Bool(true), Value::Integer(DURATION_MS_MAX + 1)] {
            assert_eq!(requested(&[(X_DELAY, value)]), Ok(None));
        }
    }

    #[test]
    fn own_headers_take_precedence() {
        let all = [(X_DELAY, Value::Integer(1)), (DELIVER_AT, Value::Timestamp(2)), (DELAY, Value::Integer(3))];
        assert_eq!(requested(&all), Ok(Some(Delay::After(3))));
        assert_eq!(requested(&all[..2]), Ok(Some(Delay::Until(2000))));
        assert_eq!(requested(&[(DELAY, Value::Integer(-3))]), Ok(None));
    }

    #[test]
    fn invalid_own_headers_are_rejected() {
        assert!(requested(&[(DELAY, Value::Text("5s".into()))]).unwrap_err().contains("got '5s'"));
        assert!(requested(&[(DELAY, Value::Integer(i64::MAX))]).unwrap_err().contains("10 years"));
        assert!(requested(&[(DELIVER_AT, Value::Bool(true))]).unwrap_err().contains(DELIVER_AT));
    }
}
