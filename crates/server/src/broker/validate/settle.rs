//! Validation of ack, nack and lease extension requests.

use dwell_machine as machine;
use dwell_machine::limits::{HORIZON_MS, SETTLE_LEASES_MAX};
use dwell_proto::failure_limits::{ERROR_BYTES_MAX, STACK_TRACE_BYTES_MAX, STACK_TRACES_BYTES_MAX, WORKER_BYTES_MAX};
use dwell_proto::v1;

use super::{Checked, count, invalid, name, size_at_most, timeout, within};

pub(super) fn lease(lease: v1::Lease) -> machine::Lease {
    machine::Lease { sequence: lease.sequence, token: lease.token }
}

/// Checks the number of leases in a request, and converts the leases to the state machine's type.
fn leases(leases: Vec<v1::Lease>) -> Checked<Vec<machine::Lease>> {
    count("leases", leases.len(), 1, SETTLE_LEASES_MAX)?;
    Ok(leases.into_iter().map(lease).collect())
}

/// Validates an acknowledgement and converts it to a command.
pub fn ack(queue: String, named: Vec<v1::Lease>) -> Checked<machine::Ack> {
    name("queue", &queue)?;
    Ok(machine::Ack { queue, leases: leases(named)? })
}

/// Validates a negative acknowledgement and converts it to a command.
pub fn nack(queue: String, nack: v1::SettleNack) -> Checked<machine::Nack> {
    let v1::SettleNack { leases: named, delay_ms, reject, error, mut stack_trace, worker, skip_attempt_count, .. } =
        nack;
    name("queue", &queue)?;
    size_at_most("worker", worker.len(), WORKER_BYTES_MAX)?;
    for (field, text, max) in [("error", &error, ERROR_BYTES_MAX), ("stack_trace", &stack_trace, STACK_TRACE_BYTES_MAX)]
    {
        size_at_most(field, text.len(), max)?;
        if skip_attempt_count && !text.is_empty() {
            return invalid(field, "must be empty with `skip_attempt_count`, because no attempt has failed");
        }
    }
    // Each message stores its own copy. Refusing the nack instead would leave the messages leased.
    stack_trace.truncate(stack_trace.floor_char_boundary(STACK_TRACES_BYTES_MAX / named.len().max(1)));
    if reject && delay_ms.is_some() {
        return invalid("delay_ms", "cannot be combined with `reject`");
    }
    if skip_attempt_count && reject {
        return invalid("skip_attempt_count", "requeues the message, so it cannot be combined with `reject`");
    }
    if nack.delay_min_ms != 0 && (!nack.default_backoff || delay_ms.is_some() || reject || skip_attempt_count) {
        let problem =
            "requires `default_backoff`, and cannot be combined with a delay, `reject` or `skip_attempt_count`";
        return invalid("delay_min_ms", problem);
    }
    let delay = delay_ms.map(|delay_ms| within("delay_ms", delay_ms, 0, HORIZON_MS)).transpose()?;
    Ok(machine::Nack {
        abandoned: nack.abandoned,
        default_backoff: nack.default_backoff,
        may_be_running: nack.may_be_running,
        delay_min_ms: within("delay_min_ms", nack.delay_min_ms, 0, HORIZON_MS)?,
        queue,
        leases: leases(named)?,
        delay_ms: delay.unwrap_or(0),
        reject,
        immediate: delay == Some(0),
        error,
        stack_trace,
        worker,
        skip_attempt_count,
    })
}

/// Validates a lease extension and converts it to a command.
pub fn extend(queue: String, named: Vec<v1::Lease>, lease_timeout_ms: i64) -> Checked<machine::Extend> {
    name("queue", &queue)?;
    let lease_timeout_ms = timeout("lease_timeout_ms", lease_timeout_ms, 0)?;
    Ok(machine::Extend { queue, leases: leases(named)?, lease_timeout_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nack_one(delay_ms: Option<i64>, reject: bool) -> Result<(u64, bool, bool), String> {
        let settle = v1::SettleNack { leases: vec![v1::Lease::default()], delay_ms, reject, ..Default::default() };
        let nack = nack("q".into(), settle).map_err(|error| error.to_string())?;
        Ok((nack.delay_ms, nack.immediate, nack.reject))
    }

    #[test]
    fn a_nack_is_immediate_only_with_an_explicit_zero_delay() {
        assert_eq!(nack_one(None, false), Ok((0, false, false)));
        assert_eq!(nack_one(Some(0), false), Ok((0, true, false)));
        assert_eq!(nack_one(Some(7), false), Ok((7, false, false)));
        assert_eq!(nack_one(Some(-1), false).unwrap_err(), "`delay_ms` must be between 0 and 10 years (got -1 ms)");
    }

    #[test]
    fn a_nack_that_rejects_has_no_delay() {
        assert_eq!(nack_one(None, true), Ok((0, false, true)));
        assert_eq!(nack_one(Some(0), true).unwrap_err(), "`delay_ms` cannot be combined with `reject`");
    }

    #[test]
    fn failure_details_are_limited_and_conflict_with_skip_attempt_count() {
        let with = |leases, skip_attempt_count, sizes: [usize; 3]| {
            let leases = vec![v1::Lease::default(); leases];
            let [error, stack_trace, worker] = sizes.map(|it| "x".repeat(it));
            let given = v1::SettleNack { leases, skip_attempt_count, error, stack_trace, worker, ..Default::default() };
            nack("q".into(), given).map(|nack| nack.stack_trace.len()).map_err(|invalid| invalid.field)
        };
        assert_eq!(with(128, false, [1024, 8192, 255]), Ok(8192));
        assert_eq!(with(1000, false, [1024, 8192, 255]), Ok(1048));
        assert_eq!(with(1, false, [1025, 0, 0]).unwrap_err(), "error");
        assert_eq!(with(1, false, [0, 8193, 0]).unwrap_err(), "stack_trace");
        assert_eq!(with(1, false, [0, 0, 256]).unwrap_err(), "worker");
        assert_eq!(with(1, true, [1, 0, 0]).unwrap_err(), "error");
    }

    #[test]
    fn an_uncounted_nack_only_requeues_in_place() {
        let skip_attempt_count = |delay_ms, reject| {
            let leases = vec![v1::Lease::default()];
            nack(
                "q".into(),
                v1::SettleNack { leases, delay_ms, reject, skip_attempt_count: true, ..Default::default() },
            )
        };
        assert!(skip_attempt_count(None, false).unwrap().skip_attempt_count);
        assert!(skip_attempt_count(None, true).is_err());
        assert_eq!(skip_attempt_count(Some(7), false).unwrap().delay_ms, 7);
    }

    #[test]
    fn a_settlement_names_1_to_10000_leases() {
        let many = |count| ack("q".into(), vec![v1::Lease::default(); count]).map_err(|error| error.to_string());
        assert_eq!(many(0).unwrap_err(), "`leases` must have 1 to 10000 entries (got 0)");
        assert_eq!(many(10_001).unwrap_err(), "`leases` must have 1 to 10000 entries (got 10001)");
        assert_eq!(many(10_000).unwrap().leases.len(), 10_000);
    }
}
