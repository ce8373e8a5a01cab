//! Validation of the headers that ask for a delay.
//!
//! Only the AMQP gateway turns these headers into a due time. A message that has one without such a time would be
//! delivered early, so it is refused.

use dwell_api::reserved_headers::{self, DELAYS, DUE_TIMES, X_DELAY};
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use super::{Checked, invalid};
use crate::status::truncate;

const FIELD: &str = "message.headers";
/// The number of bytes of a header's name or value that an error shows.
const SHOWN_BYTES_MAX: usize = 64;

/// Checks that a message has no unknown `x-dwell-` header, and that its own timing satisfies each delay header. Negates
/// the satisfied delays, so that a consumer can republish the headers.
///
/// A message that passes also passes at any later `now_ms`, with the same result. Retries depend on that.
pub fn check(message: &mut v1::Message, visible: Option<Visible>, now_ms: u64) -> Checked<()> {
    let is_amqp = !message.properties.is_empty();
    for (name, value) in &mut message.headers {
        let name = name.as_str();
        // The state machine applies the `x-delay` of an AMQP message, at a delayed exchange.
        if DELAYS.contains(&name) || name == X_DELAY && !is_amqp {
            let delay_ms = number(value);
            if !is_satisfied(delay_ms, visible) {
                return refuse(name, value, "delay");
            }
            if delay_ms > 0.0 && delay_ms.is_finite() {
                *value = format!("-{}", value.trim_start_matches('+'));
            }
        // The gateway has compared the times on its own clock.
        } else if DUE_TIMES.contains(&name) && !(is_amqp && visible.is_some()) {
            let is_in_seconds = message.header_types.get(name) == Some(&v1::HeaderType::Timestamp.into());
            let due_at_ms = number(value) * if is_in_seconds { 1000.0 } else { 1.0 };
            if !is_satisfied(remaining_ms(due_at_ms, now_ms), visible) {
                return refuse(name, value, "due_at");
            }
        } else if reserved_headers::is_unknown(name) {
            let name = truncate(name, SHOWN_BYTES_MAX);
            return invalid(FIELD, format!("has the unknown header `{name}`; {}", reserved_headers::unknown_remedy()));
        }
    }
    Ok(())
}

/// Parses a header's value. An empty one counts as 0. What is not a number could mean any time, so it is infinite.
fn number(value: &str) -> f64 {
    if value.is_empty() {
        return 0.0;
    }
    value.parse().ok().filter(|number: &f64| number.is_finite()).unwrap_or(f64::INFINITY)
}

/// Returns the time until `due_at_ms`. A time before 2001 is usually a delay or in seconds, so it has not passed.
fn remaining_ms(due_at_ms: f64, now_ms: u64) -> f64 {
    const YEAR_2001_MS: f64 = 1e12;
    if due_at_ms > 0.0 && due_at_ms < YEAR_2001_MS { f64::INFINITY } else { due_at_ms - now_ms as f64 }
}

/// Returns whether a message's own timing satisfies a header that asks it to wait for `wait_ms`.
fn is_satisfied(wait_ms: f64, visible: Option<Visible>) -> bool {
    match visible {
        // The wait may have begun long ago, as for an exported message or a row of the outbox.
        Some(Visible::DueAtMs(_)) => true,
        Some(Visible::DelayMs(delay_ms)) => wait_ms <= delay_ms as f64,
        None => wait_ms <= 0.0,
    }
}

fn refuse(name: &str, value: &str, field: &str) -> Checked<()> {
    let value = truncate(value, SHOWN_BYTES_MAX);
    let remedy = format!("set the message's `{field}` instead, or remove the header");
    invalid(FIELD, format!("has `{name}` (got {value:?}), which delays a message only over AMQP; {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn message(name: &str, value: &str) -> v1::Message {
        v1::Message { headers: [(name.to_owned(), value.to_owned())].into(), ..Default::default() }
    }

    /// Returns the stored value of the only header, or the problem.
    fn stored(mut message: v1::Message, visible: Option<Visible>) -> Result<String, String> {
        check(&mut message, visible, NOW_MS).map_err(|error| error.problem)?;
        Ok(message.headers.into_values().collect())
    }

    #[test]
    fn a_delay_header_needs_a_timing_that_satisfies_it() {
        for name in [X_DELAY, DELAYS[0], DELAYS[1]] {
            for visible in [None, Some(Visible::DelayMs(0)), Some(Visible::DelayMs(499))] {
                for value in ["500", "499.5", "5s", "NaN"] {
                    let problem = stored(message(name, value), visible).unwrap_err();
                    assert!(problem.contains(name) && problem.contains("`delay`"), "{problem}");
                }
                for value in ["-500", "0", ""] {
                    assert_eq!(stored(message(name, value), visible).unwrap(), value);
                }
            }
            for visible in [Visible::DelayMs(500), Visible::DueAtMs(1)] {
                assert_eq!(stored(message(name, "500"), Some(visible)).unwrap(), "-500");
            }
        }
    }

    #[test]
    fn a_due_time_header_must_have_passed_or_be_satisfied() {
        for name in DUE_TIMES {
            let at = |time: u64| message(name, &time.to_string());
            let header_types = [(name.to_owned(), v1::HeaderType::Timestamp.into())];
            let timestamp = |seconds| v1::Message { header_types: header_types.clone().into(), ..at(seconds) };
            for early in [at(NOW_MS + 1), at(NOW_MS / 1000), at(5000), timestamp(NOW_MS / 1000 + 1)] {
                assert!(stored(early, None).unwrap_err().contains("`due_at`"));
            }
            for passed in [at(NOW_MS), at(0), timestamp(NOW_MS / 1000)] {
                assert!(stored(passed, None).is_ok());
            }
            assert!(stored(at(NOW_MS + 2), Some(Visible::DelayMs(1))).is_err());
            assert!(stored(at(NOW_MS + 2), Some(Visible::DelayMs(2))).is_ok());
            assert!(stored(at(NOW_MS + 2), Some(Visible::DueAtMs(1))).is_ok());
        }
    }

    #[test]
    fn only_the_x_delay_of_an_amqp_message_is_left_to_the_exchange() {
        let amqp = |name| v1::Message { properties: vec![0, 0].into(), ..message(name, "500") };
        assert_eq!(stored(amqp(X_DELAY), None).unwrap(), "500");
        assert_eq!(stored(amqp(X_DELAY), Some(Visible::DelayMs(500))).unwrap(), "500");
        assert!(stored(amqp(DELAYS[0]), None).is_err());
    }

    #[test]
    fn an_unknown_header_with_dwells_prefix_is_refused() {
        for name in ["x-dwell-dealy", "X-Dwell-Delay", "x_dwell_delay", "x-dwell-message-id"] {
            assert!(stored(message(name, "0"), Some(Visible::DueAtMs(1))).unwrap_err().contains(name));
        }
        for name in ["x-dwell-group", "x-dwell-done", "x-dwelling", "dwell-schedule", "x-last-death-queue"] {
            assert!(stored(message(name, "7"), None).is_ok());
        }
    }
}
