//! Validates a queue's rate and concurrency limits.
//!
//! Equivalent values are normalized, so that a queue can be redeclared with either of them.

use dwell_machine::RateLimit;
use dwell_proto::limits::{CONCURRENCY_MAX, RATE_COUNT_MAX, RATE_INTERVAL_MS_MAX, RATE_INTERVAL_MS_MIN};
use dwell_proto::v1;

use super::{Checked, under, within};

/// Validates a rate limit. The burst defaults to 1.
pub(super) fn rate_limit(field: &str, limit: Option<v1::RateLimit>) -> Checked<Option<RateLimit>> {
    let check = |limit: v1::RateLimit| -> Checked<RateLimit> {
        within("count", limit.count.into(), 1, RATE_COUNT_MAX.into())?;
        let interval_ms = within("interval_ms", limit.interval_ms, RATE_INTERVAL_MS_MIN, RATE_INTERVAL_MS_MAX)?;
        within("burst", limit.burst.into(), 0, RATE_COUNT_MAX.into())?;
        Ok(RateLimit { count: limit.count, interval_ms, burst: limit.burst.max(1) })
    };
    under(field, limit.map(check).transpose())
}

/// Validates a limit on the number of leased messages.
pub(super) fn concurrency(field: &str, max: u32) -> Checked<u32> {
    within(field, max.into(), 0, CONCURRENCY_MAX.into()).map(|_| max)
}

/// Validates a per-group concurrency limit. The default of 1 is stored as 0.
pub(super) fn group_concurrency(field: &str, max: u32) -> Checked<u32> {
    concurrency(field, if max == 1 { 0 } else { max })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(count: u32, interval_ms: i64, burst: u32) -> Checked<Option<RateLimit>> {
        rate_limit("rate", Some(v1::RateLimit { count, interval_ms, burst }))
    }

    #[test]
    fn out_of_range_limits_are_rejected_by_name() {
        for (checked, field) in [
            (rate(0, 1000, 0), "rate.count"),
            (rate(1_000_001, 1000, 0), "rate.count"),
            (rate(1, 99, 0), "rate.interval_ms"),
            (rate(1, 31 * 86_400_000 + 1, 0), "rate.interval_ms"),
            (rate(1, 1000, 1_000_001), "rate.burst"),
        ] {
            assert_eq!(checked.unwrap_err().field, field);
        }
        assert!(rate(1_000_000, 100, 1_000_000).is_ok());
        let error = concurrency("max", 1_000_001).unwrap_err();
        assert_eq!(error.to_string(), "`max` must be between 0 and 1000000 (got 1000001)");
    }

    #[test]
    fn explicit_defaults_equal_omitted_ones() {
        assert_eq!(rate(5, 1000, 0), rate(5, 1000, 1));
        assert_eq!([0, 1, 2].map(|max| group_concurrency("max", max).unwrap()), [0, 0, 2]);
    }
}
