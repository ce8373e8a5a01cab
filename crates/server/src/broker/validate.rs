//! Validates requests and converts them to commands.
//!
//! Each family of requests has its own submodule, and this module holds the shared helpers. Error messages include the
//! path of the invalid field, the limit that applies, and the rejected value.

mod calendar_timing;
mod calendars;
mod conflict;
mod consume;
mod delay_headers;
mod delivery_limits;
mod enums;
mod error_groups;
mod exchanges;
mod failed;
mod files;
mod history;
#[cfg(test)]
mod malformed_input_tests;
mod inventory;
mod membership;
mod namespaces;
mod outboxes;
mod policies;
mod publish;
mod push;
#[cfg(any(test, feature = "fuzz"))]
pub mod requests;
mod scaling;
mod schedules;
mod settings;
mod settle;
mod time;
mod users;
mod time_zones;
mod timeline;

pub use calendars::{CalendarPreview, compiled_calendar, declare_calendar, import_dates, preview_calendar};
pub use consume::{attach, demand, receive, set_credit};
pub use error_groups::error_scan;
pub use exchanges::{binding, declare_exchange};
pub use files::{declare_file, file_object, record_file_object};
pub use history::{history_subject, job_outcomes};
pub use inventory::{
    Change, Named, Scope, Selected, Wanted, batched_target, browse, export, forecast, keeps_history, moved,
    mutation_batch, new_time, retried, retried_target, search, selection, sole_id, target, wanted,
};
pub use membership::{add_member, node_id};
pub use namespaces::{create_namespace, namespace_name, update_namespace};
pub use outboxes::{delete_outbox, report_outbox};
pub use policies::{set_default_queue_type, set_policy};
pub use publish::{expiry, producer, publish, transact};
pub use scaling::{Scaling, scaled_namespace, scaling};
pub use schedules::{cron_warnings, declare_schedule, next_max, preview, schedule_search};
pub use settings::{declare_queue, queue_settings, update_queue};
pub use settle::{ack, extend, nack};
pub use time::{advance_clock, cluster_time, set_cluster_time};
pub use time_zones::load_time_zones;
pub use timeline::{TimelineQuery, timeline};
pub use users::{
    add_user, end_sessions, password, permission, set_auth_methods, set_password, set_permission, user_name,
};

use std::collections::BTreeMap;

use dwell_machine::limits::{HEADERS_BYTES_MAX, HEADERS_MAX, HORIZON_MS, NAME_BYTES_MAX};
use dwell_machine::limits::{TIMEOUT_MS_MAX, TIMEOUT_MS_MIN};
use dwell_proto::limits::{PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX};
use dwell_proto::v1;

use crate::admission::units::{format_bytes, format_duration};
use crate::broker::error::Invalid;

/// The configurable limits for request validation.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The maximum size of a message body, in bytes.
    pub body_bytes_max: usize,
}

type Checked<T> = Result<T, Invalid>;

fn invalid<T>(field: &str, problem: impl Into<String>) -> Checked<T> {
    Err(Invalid { field: field.to_owned(), problem: problem.into() })
}

/// Prefixes the field path of a validation error with `path`.
fn under<T>(path: impl std::fmt::Display, checked: Checked<T>) -> Checked<T> {
    checked.map_err(|error| Invalid { field: format!("{path}.{}", error.field), ..error })
}

/// Checks the name of a queue, consumer, producer, exchange or schedule.
pub fn name(field: &str, name: &str) -> Checked<()> {
    if name.is_empty() {
        return invalid(field, "must not be empty");
    }
    text(field, name)?;
    if name.chars().any(char::is_control) {
        return invalid(field, "must not contain control characters");
    }
    Ok(())
}

/// Checks a name that may be left empty.
fn optional_name(field: &str, text: &str) -> Checked<()> {
    if text.is_empty() { Ok(()) } else { name(field, text) }
}

/// Checks that a string is not too long. An empty string is allowed.
pub fn text(field: &str, text: &str) -> Checked<()> {
    size_at_most(field, text.len(), NAME_BYTES_MAX)
}

/// Checks that a size in bytes does not exceed `max`.
fn size_at_most(field: &str, bytes: usize, max: usize) -> Checked<()> {
    if bytes <= max {
        return Ok(());
    }
    let limit = format_bytes(max as u64);
    let got = format_bytes(bytes as u64);
    // Show the exact size if rounding would make it look equal to the limit.
    let got = if got == limit { format!("{bytes} bytes, {} too many", bytes - max) } else { got };
    invalid(field, format!("must be at most {limit} (got {got})"))
}

/// Checks the headers of a message, binding or filter.
fn headers(field: &str, headers: &BTreeMap<String, String>) -> Checked<()> {
    header_names(field, headers.keys())?;
    let bytes: usize = headers.iter().map(|(key, value)| key.len() + value.len()).sum();
    size_at_most(field, bytes, HEADERS_BYTES_MAX)
}

fn header_names<'a>(field: &str, mut names: impl ExactSizeIterator<Item = &'a String>) -> Checked<()> {
    count(field, names.len(), 0, HEADERS_MAX)?;
    if names.any(|name| name.is_empty() || name.len() > NAME_BYTES_MAX) {
        return invalid(field, format!("must have names of 1 to {NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Validates the declared value type of each header. The API and the state machine use the same numeric type codes.
fn header_types(field: &str, types: &BTreeMap<String, i32>, headers: &BTreeMap<String, String>) -> Checked<()> {
    for (name, kind) in types {
        let Some(text) = headers.get(name) else {
            return invalid(field, "must only contain keys that are in `headers`");
        };
        match v1::HeaderType::try_from(*kind) {
            Ok(v1::HeaderType::Void) if !text.is_empty() => {
                return invalid(field, format!("marks header `{name}` as void, but the header has a value"));
            }
            Ok(_) => {}
            Err(_) => return invalid(field, format!("must have a type between 0 and 10 for `{name}` (got {kind})")),
        }
    }
    Ok(())
}

/// Validates the `declared_with` field. If a queue or exchange was declared through another protocol, such as AMQP,
/// this field describes the original declaration.
pub fn declared_with(declared_with: &str) -> Checked<()> {
    text("declared_with", declared_with)
}

/// Checks that a number is in the range `min..=max`. If the field is a duration, the error message uses human-readable
/// units.
fn within(field: &str, value: i64, min: u64, max: u64) -> Checked<u64> {
    match u64::try_from(value) {
        Ok(value) if (min..=max).contains(&value) => Ok(value),
        _ if is_duration(field) => invalid(field, duration_out_of_range(value, min, max)),
        _ => invalid(field, format!("must be between {min} and {max} (got {value})")),
    }
}

/// Returns whether a field holds a duration, based on its name. The name must end in `_ms`, but not in `_at_ms` or
/// `_time_ms`, except for `working_time_ms`.
fn is_duration(field: &str) -> bool {
    let field = field.trim_end_matches(|c: char| c.is_ascii_digit() || c == '[' || c == ']');
    let is_time = field.ends_with("_at_ms") || (field.ends_with("_time_ms") && !field.ends_with("working_time_ms"));
    field.ends_with("_ms") && !is_time
}

fn duration_out_of_range(value_ms: i64, min_ms: u64, max_ms: u64) -> String {
    let min = format_duration(min_ms);
    let max = format_duration(max_ms);
    let sign = if value_ms < 0 { "-" } else { "" };
    let got = format!("{sign}{}", format_duration(value_ms.unsigned_abs()));
    // Show the exact value if rounding would make it look equal to a limit.
    let got = if got == min || got == max { format!("{value_ms} ms") } else { got };
    format!("must be between {min} and {max} (got {got})")
}

/// Checks the number of entries in a list or map.
fn count(field: &str, count: usize, min: usize, max: usize) -> Checked<()> {
    if (min..=max).contains(&count) {
        return Ok(());
    }
    let least = if min == 0 { "at most".to_owned() } else { format!("{min} to") };
    invalid(field, format!("must have {least} {max} entries (got {count})"))
}

/// Checks a timeout. Returns `default` if the value is 0.
fn timeout(field: &str, value: i64, default: u64) -> Checked<u64> {
    if value == 0 { Ok(default) } else { within(field, value, TIMEOUT_MS_MIN, TIMEOUT_MS_MAX) }
}

/// Checks that a timestamp is within `HORIZON_MS` of `now_ms`. Rejects 0, so the caller must handle unset values.
fn time(field: &str, value: i64, now_ms: u64) -> Checked<u64> {
    let near = |value| within(field, value, now_ms.saturating_sub(HORIZON_MS).max(1), now_ms + HORIZON_MS);
    near(value).map_err(|error| {
        let in_milliseconds = value.checked_mul(1000).filter(|value| near(*value).is_ok());
        let hint = in_milliseconds.map(|value| format!("; this looks like seconds, did you mean {value}?"));
        let horizon = format_duration(HORIZON_MS);
        let hint = hint.unwrap_or_default();
        let problem = format!("must be within {horizon} of now (got Unix time {value} ms){hint}");
        Invalid { problem, ..error }
    })
}

/// Checks an optional timestamp. Returns 0 if it is unset.
fn optional_time(field: &str, value: Option<i64>, now_ms: u64) -> Checked<u64> {
    value.map_or(Ok(0), |value| time(field, value, now_ms))
}

/// Checks that a message priority or priority limit is within the allowed range.
fn priority(field: &str, priority: u32) -> Checked<u32> {
    if priority > u8::MAX.into() {
        return invalid(field, format!("must be between 0 and {} (got {priority})", u8::MAX));
    }
    Ok(priority)
}

/// Validates the page size of a list request. Returns the default if the size is 0.
pub fn page_size(size: u32) -> Checked<usize> {
    match size {
        0 => Ok(PAGE_SIZE_DEFAULT as usize),
        size if size <= PAGE_SIZE_MAX => Ok(size as usize),
        size => invalid("page_size", format!("must be between 0 and {PAGE_SIZE_MAX} (got {size})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_1_to_255_bytes_and_no_control_characters() {
        assert!(name("queue", "").is_err());
        assert!(name("queue", &"x".repeat(255)).is_ok());
        assert!(name("queue", &"x".repeat(256)).is_err());
        assert!(name("queue", "a\nb").is_err());
    }

    #[test]
    fn a_timestamp_in_seconds_gets_a_hint() {
        let now_ms = 1_800_000_000_000;
        let refused = time("due_at_ms", 1_800_000_060, now_ms).unwrap_err().to_string();
        assert!(refused.ends_with("this looks like seconds, did you mean 1800000060000?"), "{refused}");
        for other in [-1, 0, 60, i64::MAX] {
            let refused = time("due_at_ms", other, now_ms).unwrap_err().to_string();
            assert!(refused.ends_with(&format!("10 years of now (got Unix time {other} ms)")), "{refused}");
        }
    }

    #[test]
    fn page_size_defaults_to_100_and_is_at_most_1000() {
        assert_eq!(page_size(0), Ok(100));
        assert_eq!(page_size(1000), Ok(1000));
        assert_eq!(page_size(1001).unwrap_err().to_string(), "`page_size` must be between 0 and 1000 (got 1001)");
    }

    #[test]
    fn range_errors_use_human_units() {
        let lease = |ms| timeout("lease_timeout_ms", ms, 0).unwrap_err().problem;
        assert_eq!(lease(-5000), "must be between 100 ms and 1 day (got -5 seconds)");
        assert_eq!(lease(129_600_000), "must be between 100 ms and 1 day (got 1.5 days)");
        assert_eq!(lease(86_400_001), "must be between 100 ms and 1 day (got 86400001 ms)");
        let body = |bytes| size_at_most("body", bytes, 16 << 20).unwrap_err().problem;
        assert_eq!(body(20 << 20), "must be at most 16 MiB (got 20 MiB)");
        assert_eq!(body((16 << 20) + 1), "must be at most 16 MiB (got 16777217 bytes, 1 too many)");
    }

    #[test]
    fn a_count_error_states_the_bounds() {
        assert_eq!(count("leases", 0, 1, 9).unwrap_err().to_string(), "`leases` must have 1 to 9 entries (got 0)");
        assert_eq!(
            count("holding", 10, 0, 9).unwrap_err().to_string(),
            "`holding` must have at most 9 entries (got 10)"
        );
    }
}
