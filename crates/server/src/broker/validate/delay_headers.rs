//! Validation of the headers that ask for a delay.
//!
//! Only the AMQP gateway turns these headers into a due time. A message that has one without such a time would be
//! delivered early, so it is refused.

use dwell_proto::api::delay_headers::{self, Unsatisfied};
use dwell_proto::api::reserved_headers;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use super::{Checked, invalid};
use crate::status::truncate;

const FIELD: &str = "message.headers";
/// The number of bytes of a header's name or value that an error shows.
const SHOWN_BYTES_MAX: usize = 64;

/// Checks that a message has no unknown header with a reserved prefix, and that its own timing satisfies each delay
/// header. Negates the satisfied delays, so that a consumer can republish the headers.
///
/// A message that passes also passes at any later `now_ms`, with the same result. Retries depend on that.
pub fn check(message: &mut v1::Message, visible: Option<Visible>, now_ms: u64) -> Checked<()> {
    if let Some(name) = message.headers.keys().find(|name| reserved_headers::is_unknown(name)) {
        let remedy = reserved_headers::unknown_remedy(name);
        let name = truncate(name, SHOWN_BYTES_MAX);
        return invalid(FIELD, format!("has the unknown header `{name}`; {remedy}"));
    }
    if let Some(Unsatisfied { name, value, field }) = delay_headers::unsatisfied(message, visible, now_ms) {
        let value = truncate(value, SHOWN_BYTES_MAX);
        let remedy = format!("set the message's `{field}` instead, or remove the header");
        let problem = format!("has `{name}` (got {value:?}), which delays a message only over AMQP; {remedy}");
        return invalid(FIELD, problem);
    }
    delay_headers::negate(message);
    Ok(())
}

#[cfg(test)]
mod tests {
    use dwell_proto::api::reserved_headers::{DELAYS, DUE_TIMES, X_DELAY};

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
        for name in [X_DELAY, DELAYS[0], DELAYS[1], "X-Delay", "x_delay", "X-OPT-DELIVERY-DELAY"] {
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
        for name in [DUE_TIMES[0], DUE_TIMES[1], "X-Opt-Delivery-Time"] {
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
            let due = |at_ms: u64| Some(Visible::DueAtMs(at_ms.cast_signed()));
            assert!(stored(at(NOW_MS + 2), due(1)).is_err());
            assert!(stored(at(NOW_MS + 2), due(NOW_MS + 1)).is_err());
            assert!(stored(at(NOW_MS + 2), due(NOW_MS + 2)).is_ok());
            assert!(stored(at(NOW_MS), due(1)).is_ok());
        }
    }

    #[test]
    fn an_exported_message_keeps_only_the_due_time_headers_that_it_satisfies() {
        let header = (NOW_MS + 2).to_string();
        for (due_at_ms, kept) in [(NOW_MS + 1, ""), (NOW_MS + 2, header.as_str())] {
            let mut exported = message(DUE_TIMES[0], &header);
            delay_headers::remove_outdated(&mut exported, due_at_ms.cast_signed());
            assert_eq!(stored(exported, Some(Visible::DueAtMs(due_at_ms.cast_signed()))).unwrap(), kept);
        }
    }

    #[test]
    fn only_the_x_delay_of_an_amqp_message_is_left_to_the_exchange() {
        let amqp = |name| v1::Message { properties: vec![0, 0].into(), ..message(name, "500") };
        assert_eq!(stored(amqp(X_DELAY), None).unwrap(), "500");
        assert_eq!(stored(amqp(X_DELAY), Some(Visible::DelayMs(500))).unwrap(), "500");
        assert!(stored(amqp(DELAYS[0]), None).is_err());
        assert_eq!(stored(amqp("X-Delay"), None).unwrap(), "500");
    }

    #[test]
    fn a_misspelled_push_header_is_refused() {
        use dwell_machine::{PUSH_HEADER_PREFIX, PUSH_PATH_HEADER, PUSH_QUEUE_HEADER};

        for name in ["Dwell-Push-Path", "dwell_push_path", "dwell-push-headers-X", PUSH_HEADER_PREFIX] {
            assert!(stored(message(name, "a"), None).unwrap_err().contains(PUSH_PATH_HEADER), "{name}");
        }
        for name in [PUSH_PATH_HEADER, PUSH_QUEUE_HEADER, &format!("{PUSH_HEADER_PREFIX}X"), "dwell-pushed"] {
            assert!(stored(message(name, "a"), None).is_ok(), "{name}");
        }
    }

    #[test]
    fn an_unknown_header_with_dwells_prefix_is_refused() {
        for name in ["x-dwell-dealy", "X-Dwell-Delay", "x_dwell_delay", "x-dwell-message-id", "x-dwell-calendar"] {
            assert!(stored(message(name, "0"), Some(Visible::DueAtMs(1))).unwrap_err().contains(name));
        }
        for name in ["x-dwell-group", "x-dwell-done", "x-dwelling", "dwell-schedule", "x-last-death-queue"] {
            assert!(stored(message(name, "7"), None).is_ok());
        }
    }
}
