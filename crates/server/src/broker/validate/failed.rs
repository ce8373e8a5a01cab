//! Validates the handling of failed messages.

use dwell_machine::FailedSettings;
use dwell_machine::limits::{FAILED_BYTES_DEFAULT, FAILED_RETENTION_MS_DEFAULT, HORIZON_MS};
use dwell_proto::limits::{FAILED_BYTES_MIN, FAILED_RETENTION_MS_MIN};
use dwell_proto::v1;

use super::{Checked, invalid, within};
use crate::admission::units::format_bytes;

/// Validates the limits, and normalizes their defaults to 0.
pub(super) fn failed_settings(given: v1::FailedSettings) -> Checked<FailedSettings> {
    let retention_ms = match u64::try_from(given.retention_ms) {
        Ok(0 | FAILED_RETENTION_MS_DEFAULT) => 0,
        _ => within("retention_ms", given.retention_ms, FAILED_RETENTION_MS_MIN, HORIZON_MS)?,
    };
    let bytes_max = if given.bytes_max == FAILED_BYTES_DEFAULT { 0 } else { given.bytes_max };
    if (1..FAILED_BYTES_MIN).contains(&bytes_max) {
        let min = format_bytes(FAILED_BYTES_MIN);
        return invalid("bytes_max", format!("must be at least {min} (got {bytes_max} bytes)"));
    }
    Ok(FailedSettings { discard: given.discard, retention_ms, bytes_max })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::validate::queue_settings;

    fn check(discard: bool, retention_ms: i64, bytes_max: u64) -> Checked<FailedSettings> {
        failed_settings(v1::FailedSettings { discard, retention_ms, bytes_max })
    }

    #[test]
    fn invalid_limits_are_rejected_by_name() {
        assert_eq!(check(false, 999, 0).unwrap_err().field, "retention_ms");
        assert_eq!(check(false, -1, 0).unwrap_err().field, "retention_ms");
        assert_eq!(check(false, 0, 4095).unwrap_err().field, "bytes_max");
    }

    #[test]
    fn the_default_of_either_protocol_equals_an_omitted_setting() {
        for (is_amqp, discard) in [(false, false), (false, true), (true, false), (true, true)] {
            let failed = Some(v1::FailedSettings { discard, retention_ms: 7 * 86_400_000, bytes_max: 256 << 20 });
            let settings = v1::QueueSettings { failed, amqp: is_amqp.then(Default::default), ..Default::default() };
            assert_eq!(queue_settings(Some(settings)).unwrap().failed.is_none(), is_amqp == discard);
        }
    }

    #[test]
    fn a_declaration_cannot_combine_failed_with_a_dead_letter_target() {
        let failed = Some(v1::FailedSettings { discard: true, ..Default::default() });
        let settings = v1::QueueSettings { failed, dead_letter: Some(Default::default()), ..Default::default() };
        assert_eq!(queue_settings(Some(settings)).unwrap_err().field, "settings.failed");
    }
}
