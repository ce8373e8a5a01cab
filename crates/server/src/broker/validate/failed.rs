//! Validates the handling of failed messages.

use dwell_machine::limits::{FAILED_BYTES_DEFAULT, FAILED_RETENTION_MS_DEFAULT, HORIZON_MS};
use dwell_machine::{FailedSettings, QueueSettings, UpdateQueue};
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

/// Checks `failed` against the queue's other settings, and returns the value to store. The queue's default is
/// normalized to unset, so that the queue can be redeclared with either form.
pub(super) fn failed_in(settings: &QueueSettings) -> Checked<Option<FailedSettings>> {
    let default = FailedSettings { discard: settings.amqp.is_some(), ..FailedSettings::default() };
    let failed = settings.failed.filter(|failed| *failed != default);
    if failed.is_some() && settings.dead_letter.is_some() {
        return invalid(
            "settings.failed",
            "cannot be combined with `dead_letter`, which receives the failed messages; remove one of them",
        );
    }
    Ok(failed)
}

/// Checks an update of `failed` or `dead_letter` against the queue's own settings, and returns the resulting `failed`.
pub fn failed_after(update: &UpdateQueue, mut own: QueueSettings) -> Checked<Option<FailedSettings>> {
    for field in &update.fields {
        match field.as_str() {
            "failed" => own.failed = update.settings.failed,
            "dead_letter" => own.dead_letter.clone_from(&update.settings.dead_letter),
            _ => {}
        }
    }
    failed_in(&own)
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let failed = Some(check(discard, 7 * 86_400_000, 256 << 20).unwrap());
            let settings = QueueSettings { failed, amqp: is_amqp.then(Default::default), ..Default::default() };
            assert_eq!(failed_in(&settings).unwrap().is_none(), is_amqp == discard);
        }
    }

    #[test]
    fn an_update_cannot_combine_failed_with_a_dead_letter_target() {
        let discards = QueueSettings { failed: check(true, 0, 0).ok(), ..Default::default() };
        let forwards = QueueSettings { dead_letter: Some(Default::default()), ..Default::default() };
        for (own, new, field) in [(&discards, &forwards, "dead_letter"), (&forwards, &discards, "failed")] {
            let mut update = UpdateQueue { queue: "q".into(), settings: new.clone(), fields: vec![field.into()] };
            assert_eq!(failed_after(&update, own.clone()).unwrap_err().field, "settings.failed");
            update.fields = vec!["failed".into(), "dead_letter".into()];
            assert_eq!(failed_after(&update, own.clone()), Ok(new.failed));
        }
    }
}
