//! The headers that delay a message.

use std::time::{SystemTime, UNIX_EPOCH};

use dwell_client::PublishMessage;
pub use dwell_proto::api::reserved_headers::{DELAYS, DUE_TIMES, X_DELAY};

use crate::arguments::reader::DURATION_MS_MAX;
use crate::codec::{Table, Value};
use crate::error::Failure;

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
    /// Reads the delay headers. If there are several, the one that ends last applies. Delayed exchanges apply `x-delay`
    /// in any case.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` if a header is invalid. That includes `x-delay` on any exchange, because the
    /// message may reach a delayed exchange later, when it can no longer be refused.
    pub fn requested_by(headers: &Table) -> Result<Option<Delay>, Failure> {
        let mut after_ms = None;
        let mut at_ms = None;
        let mut x_delay = None;
        for entry in headers.entries() {
            let named = |names: [&'static str; 2]| names.into_iter().find(|name| entry.name == *name);
            if let Some(name) = named(DELAYS) {
                after_ms = after_ms.max(relative_ms(name, &entry.value)?);
            } else if let Some(name) = named(DUE_TIMES) {
                at_ms = at_ms.max(absolute_ms(name, &entry.value)?);
            } else if entry.name == X_DELAY {
                x_delay.get_or_insert(relative_ms(X_DELAY, &entry.value)?);
            }
        }
        Ok(match (after_ms, at_ms) {
            (Some(after_ms), Some(at_ms)) if at_ms > now_ms() + after_ms => Some(Delay::Until(at_ms)),
            (Some(after_ms), _) => Some(Delay::After(after_ms)),
            (None, Some(at_ms)) => Some(Delay::Until(at_ms)),
            (None, None) => x_delay.flatten().map(Delay::AtDelayedExchange),
        })
    }

    /// Reads only the due time, for a message whose delays began when it was published to another broker.
    ///
    /// # Errors
    ///
    /// Returns `PRECONDITION_FAILED` if a due time is invalid.
    pub fn due_time_in(headers: &Table) -> Result<Option<Delay>, Failure> {
        let mut at_ms = None;
        for name in DUE_TIMES {
            at_ms = at_ms.max(absolute_ms(name, &headers.get(name).unwrap_or(Value::Nothing))?);
        }
        Ok(at_ms.map(Delay::Until))
    }

    /// Sets the delay on a message.
    pub fn apply_to(self, message: PublishMessage) -> PublishMessage {
        match self {
            Delay::AtDelayedExchange(delay_ms) => message.x_delay_ms(delay_ms),
            Delay::After(delay_ms) => message.delay_ms(delay_ms),
            Delay::Until(at_ms) => message.due_at_ms(at_ms),
        }
    }
}

/// Returns the delay in `x-delay`, or `None` if the header is missing, invalid or out of range.
pub fn x_delay_ms(headers: &Table) -> Option<i64> {
    relative_ms(X_DELAY, &headers.get(X_DELAY)?).ok()?
}

/// Parses [`X_DELAY`] or one of [`DELAYS`]. A negative delay has already elapsed.
pub fn relative_ms(name: &str, value: &Value) -> Result<Option<i64>, Failure> {
    match rounded_up(name, value)? {
        ..=0 => Ok(None),
        delay_ms @ 1..=DURATION_MS_MAX => Ok(Some(delay_ms)),
        delay_ms => Err(Failure::precondition(format!(
            "invalid header '{name}': must be at most {DURATION_MS_MAX} ms, or 10 years (got {delay_ms})"
        ))),
    }
}

/// Parses one of [`DUE_TIMES`]. A time in the distant past is an error, because it is usually a delay or in seconds.
fn absolute_ms(name: &str, value: &Value) -> Result<Option<i64>, Failure> {
    let at_ms = match value {
        Value::Timestamp(seconds) => i64::try_from(*seconds).unwrap_or(i64::MAX).saturating_mul(1000),
        value => rounded_up(name, value)?,
    };
    match at_ms {
        0 => Ok(None),
        _ if at_ms.abs_diff(now_ms()) <= DURATION_MS_MAX.cast_unsigned() => Ok(Some(at_ms)),
        _ => Err(Failure::precondition(format!(
            "invalid header '{name}': must be within 10 years of now, in Unix milliseconds (got {at_ms})"
        ))),
    }
}

/// Converts a header to whole milliseconds. A header without a value counts as 0.
pub fn rounded_up(name: &str, value: &Value) -> Result<i64, Failure> {
    let number = match value {
        Value::Nothing => return Ok(0),
        Value::Integer(number) => return Ok(*number),
        Value::Float(number) => Some(*number),
        Value::Text(text) | Value::Bytes(text) => std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        _ => None,
    };
    number.filter(|number| number.is_finite()).map(|it| it.ceil() as i64).ok_or_else(|| {
        let got = value.as_text().map_or_else(|| value.type_name().to_owned(), |text| format!("'{text}'"));
        Failure::precondition(format!("invalid header '{name}': must be a number of milliseconds (got {got})"))
    })
}

/// Returns the gateway's time, in milliseconds since the Unix epoch.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    const HOUR_MS: i64 = 3_600_000;

    fn requested(headers: &[(&str, Value)]) -> Result<Option<Delay>, String> {
        let mut table = TableWriter::default();
        headers.iter().for_each(|(name, value)| table.value(name, value));
        Delay::requested_by(&table.finish()).map_err(|failure| failure.reason)
    }

    #[test]
    fn x_delay_accepts_positive_numbers_and_numeric_strings() {
        for value in [Value::Integer(500), Value::Float(499.1), Value::Text("499.5".into()), Value::Bytes("500".into())]
        {
            assert_eq!(requested(&[(X_DELAY, value)]), Ok(Some(Delay::AtDelayedExchange(500))));
        }
        for value in [Value::Integer(-500), Value::Integer(0), Value::Nothing] {
            assert_eq!(requested(&[(X_DELAY, value)]), Ok(None));
        }
    }

    #[test]
    fn delays_and_due_times_accept_numbers_and_numeric_strings_and_round_up() {
        let at_ms = now_ms() / 1000 * 1000;
        for (name, ms, delay) in
            [("x-opt-delivery-delay", 500, Delay::After(500)), ("x-opt-delivery-time", at_ms, Delay::Until(at_ms))]
        {
            let less = ms as f64 - 0.75;
            let texts = [ms.to_string(), less.to_string()].map(|text| Value::Text(text.into()));
            for value in [Value::Integer(ms), Value::Float(less)].into_iter().chain(texts) {
                assert_eq!(requested(&[(name, value)]), Ok(Some(delay)));
            }
            assert_eq!(
                [Value::Integer(0), Value::Nothing].map(|unset| requested(&[(name, unset)])),
                [Ok(None), Ok(None)]
            );
        }
        let timestamp = Value::Timestamp(at_ms.cast_unsigned() / 1000);
        assert_eq!(requested(&[("x-opt-delivery-time", timestamp)]), Ok(Some(Delay::Until(at_ms))));
    }

    #[test]
    fn the_header_that_ends_last_applies() {
        let now_ms = now_ms();
        let after = |name, hours: i64| ((name, Value::Integer(hours * HOUR_MS)), Delay::After(hours * HOUR_MS));
        let until = |name, hours: i64| {
            let at_ms = now_ms + hours * HOUR_MS;
            ((name, Value::Integer(at_ms)), Delay::Until(at_ms))
        };
        let ascending = [
            after(DELAYS[0], -9),
            until(DUE_TIMES[0], -1),
            after(DELAYS[1], 1),
            until(DUE_TIMES[1], 2),
            after(DELAYS[0], 3),
            until(DUE_TIMES[0], 4),
        ];
        for (index, (later, delay)) in ascending.iter().enumerate() {
            for (earlier, _) in &ascending[..index] {
                assert_eq!(requested(&[earlier.clone(), later.clone()]), Ok(Some(*delay)));
                assert_eq!(requested(&[later.clone(), earlier.clone()]), Ok(Some(*delay)));
            }
        }
    }

    #[test]
    fn an_invalid_header_is_rejected_even_beside_a_valid_one() {
        let everywhere =
            [Value::Text("5s".into()), Value::Bool(true), Value::Float(f64::NAN), Value::Integer(i64::MAX)];
        let wrong_units =
            [Value::Integer(now_ms() / 1000), Value::Integer(5000), Value::Timestamp(now_ms().cast_unsigned())];
        let cases = [X_DELAY, DELAYS[0], DELAYS[1]].map(|name| (name, everywhere.to_vec())).into_iter();
        for (name, values) in cases.chain(DUE_TIMES.map(|name| (name, [&everywhere[..], &wrong_units].concat()))) {
            for value in values {
                let reason = requested(&[(DELAYS[0], Value::Integer(1)), (name, value)]).unwrap_err();
                assert!(reason.starts_with(&format!("invalid header '{name}'")), "{reason}");
            }
        }
    }
}
