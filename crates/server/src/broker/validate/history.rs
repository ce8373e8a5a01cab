//! Validates history settings and lookups.

use std::collections::BTreeSet;

use dwell_machine::limits::{HISTORY_BYTES_DEFAULT, HISTORY_RETENTION_MS_DEFAULT, HORIZON_MS};
use dwell_machine::{HistoryEventKind, HistorySettings, HistorySubject};
use dwell_proto::enums::ApiEnum as _;
use dwell_proto::limits::{HISTORY_BYTES_MAX, HISTORY_BYTES_MIN, HISTORY_RETENTION_MS_MIN};
use dwell_proto::v1;

use super::{Checked, enums, invalid, name, text, within};
use crate::admission::units::format_bytes;
use crate::broker::convert::MachineEnum as _;

/// Validates a history lookup, which specifies either a sequence number or a message ID.
pub fn history_subject(request: &v1::GetHistoryRequest) -> Checked<HistorySubject<'_>> {
    name("queue", &request.queue)?;
    text("message_id", &request.message_id)?;
    match (request.sequence, request.message_id.as_str()) {
        (0, "") => invalid("sequence", "or a message ID must be set"),
        (sequence, "") => Ok(HistorySubject::Sequence(sequence)),
        (0, message_id) => Ok(HistorySubject::MessageId(message_id)),
        _ => invalid("message_id", "cannot be combined with `sequence`; set only one of them"),
    }
}

/// Validates the kinds of event by which finished jobs are selected.
pub fn job_outcomes(numbers: &[i32]) -> Checked<BTreeSet<HistoryEventKind>> {
    let mut outcomes = BTreeSet::new();
    for &number in numbers {
        let kind: HistoryEventKind = enums::required("outcomes", number)?;
        if kind < HistoryEventKind::Acknowledged {
            let got = kind.to_api().public_name().unwrap_or_default();
            return invalid(
                "outcomes",
                format!("must end a job, such as acknowledged, exhausted or recalled (got {got})"),
            );
        }
        outcomes.insert(kind);
    }
    Ok(outcomes)
}

/// Validates history settings. Defaults are normalized to unset, so that a queue can be redeclared with either form.
pub(super) fn history_settings(given: v1::HistorySettings) -> Checked<Option<HistorySettings>> {
    let v1::HistorySettings { disabled, retention_ms, bytes_max, all_messages } = given;
    if disabled && (retention_ms != 0 || bytes_max != 0 || all_messages) {
        return invalid("disabled", "cannot be combined with `retention`, `bytes_max` or `all_messages`");
    }
    let retention_ms = match u64::try_from(retention_ms) {
        Ok(0 | HISTORY_RETENTION_MS_DEFAULT) => 0,
        _ => within("retention_ms", retention_ms, HISTORY_RETENTION_MS_MIN, HORIZON_MS)?,
    };
    if bytes_max != 0 && !(HISTORY_BYTES_MIN..=HISTORY_BYTES_MAX).contains(&bytes_max) {
        let min = format_bytes(HISTORY_BYTES_MIN);
        let max = format_bytes(HISTORY_BYTES_MAX);
        return invalid("bytes_max", format!("must be between {min} and {max} (got {bytes_max} bytes)"));
    }
    let bytes_max = if bytes_max == HISTORY_BYTES_DEFAULT { 0 } else { bytes_max };
    let settings = HistorySettings { disabled, retention_ms, bytes_max, all_messages };
    Ok((settings != HistorySettings::default()).then_some(settings))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(disabled: bool, retention_ms: i64, bytes_max: u64) -> Checked<Option<HistorySettings>> {
        history_settings(v1::HistorySettings { disabled, retention_ms, bytes_max, all_messages: false })
    }

    #[test]
    fn invalid_settings_are_rejected_by_name() {
        for (checked, field) in [
            (check(true, 1000, 0), "disabled"),
            (check(false, 999, 0), "retention_ms"),
            (check(false, -1, 0), "retention_ms"),
            (check(false, 0, 4095), "bytes_max"),
            (check(false, 0, (1 << 30) + 1), "bytes_max"),
        ] {
            assert_eq!(checked.unwrap_err().field, field);
        }
    }

    #[test]
    fn explicit_defaults_equal_omitted_ones() {
        assert_eq!(check(false, 7 * 86_400_000, 16 << 20), Ok(None));
        assert_eq!(check(false, 0, 0), Ok(None));
        assert!(check(true, 0, 0).unwrap().is_some());
    }
}
