//! Validation of requests to set or advance cluster time.

use dwell_machine::SetClusterTime;
use dwell_machine::limits::SET_TIME_MS_MAX;
use dwell_proto::v1;
use dwell_proto::v1::set_cluster_time_request::Target;

use super::{Checked, invalid, within};
use crate::broker::error::Invalid;

/// The earliest time to which the cluster clock can be set: the start of 2020. A smaller value is probably a mistake,
/// such as a timestamp in seconds.
const SET_TIME_MS_MIN: u64 = 1_577_836_800_000;

/// Validates a request to set the cluster time.
///
/// `agreed_ms` is the time on which the nodes' clocks agree. It is only used if the request's target is `agreed`.
pub fn set_cluster_time(request: v1::SetClusterTimeRequest, agreed_ms: Option<u64>) -> Checked<SetClusterTime> {
    let at_ms = match (request.target, agreed_ms) {
        (Some(Target::ClusterTimeMs(at_ms)), _) => cluster_time("cluster_time_ms", at_ms)?,
        (Some(Target::Agreed(v1::AgreedTime {})), Some(agreed_ms)) => agreed_ms,
        _ => return invalid("target", "must be set to `cluster_time_ms` or `agreed`"),
    };
    let expected_now_ms = within("expected_cluster_time_ms", request.expected_cluster_time_ms, 0, i64::MAX as u64)?;
    Ok(SetClusterTime { at_ms, expected_now_ms, expected_epoch: request.expected_epoch })
}

/// Validates a value for cluster time, in milliseconds since the Unix epoch.
pub fn cluster_time(field: &str, at_ms: i64) -> Checked<u64> {
    within(field, at_ms, SET_TIME_MS_MIN, SET_TIME_MS_MAX).map_err(with_hint)
}

/// Validates a request to advance a manual clock that shows `now_ms`, and returns the target time.
pub fn advance_clock(request: v1::AdvanceClockRequest, now_ms: u64) -> Checked<u64> {
    Ok(now_ms + within("duration_ms", request.duration_ms, 0, SET_TIME_MS_MAX.saturating_sub(now_ms))?)
}

fn with_hint(error: Invalid) -> Invalid {
    Invalid { problem: format!("{} (milliseconds since 1970)", error.problem), ..error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_advances_neither_backward_nor_past_the_year_9999() {
        let advance = |duration_ms| advance_clock(v1::AdvanceClockRequest { duration_ms }, SET_TIME_MS_MAX - 5);
        assert_eq!((advance(0), advance(5)), (Ok(SET_TIME_MS_MAX - 5), Ok(SET_TIME_MS_MAX)));
        for duration_ms in [-1, 6, i64::MAX] {
            assert_eq!(advance(duration_ms).unwrap_err().field, "duration_ms");
        }
    }

    #[test]
    fn the_target_must_be_a_valid_timestamp_or_the_agreed_time() {
        let request = |target| v1::SetClusterTimeRequest { target, expected_cluster_time_ms: 9, expected_epoch: 2 };
        let set = |at_ms| SetClusterTime { at_ms, expected_now_ms: 9, expected_epoch: 2 };
        let at_ms = 1_800_000_000_000;
        assert_eq!(set_cluster_time(request(Some(Target::ClusterTimeMs(at_ms))), None), Ok(set(at_ms as u64)));
        assert_eq!(set_cluster_time(request(Some(Target::Agreed(v1::AgreedTime {}))), Some(7)), Ok(set(7)));
        let field = |request| set_cluster_time(request, Some(7)).unwrap_err().field;
        assert_eq!(field(request(None)), "target");
        for at_ms in [i64::MIN, -1, 0, 1_800_000_000, SET_TIME_MS_MAX as i64 + 1] {
            assert_eq!(field(request(Some(Target::ClusterTimeMs(at_ms)))), "cluster_time_ms");
        }
        let unseen = v1::SetClusterTimeRequest {
            expected_cluster_time_ms: -1,
            ..request(Some(Target::Agreed(v1::AgreedTime {})))
        };
        assert_eq!(field(unseen), "expected_cluster_time_ms");
    }
}
