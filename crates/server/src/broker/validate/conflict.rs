//! Validates the `on_conflict` option of a published message.

use dwell_machine::limits::HORIZON_MS;
use dwell_machine::{ConflictAction, OnConflict, PublishMessage};
use dwell_proto::v1;

use super::enums::required;
use super::{Checked, invalid, within};
use crate::admission::units::format_duration;

/// Validates the option against the rest of `message`.
pub(super) fn on_conflict(given: v1::OnConflict, message: &PublishMessage) -> Checked<OnConflict> {
    if message.content.message_id.is_empty() {
        return invalid("on_conflict", "requires a message ID to identify the waiting message");
    }
    if !message.dedupe_id.is_empty() {
        return invalid("on_conflict", "cannot be combined with `dedupe_id` or `unique`; set only one of them");
    }
    let action: ConflictAction = required("on_conflict.action", given.action)?;
    Ok(OnConflict { action: action.into(), max_wait_ms: max_wait(given.max_wait_ms, action, message)? })
}

fn max_wait(max_wait_ms: i64, action: ConflictAction, message: &PublishMessage) -> Checked<u64> {
    const FIELD: &str = "on_conflict.max_wait_ms";
    let max_wait_ms = within(FIELD, max_wait_ms, 0, HORIZON_MS)?;
    if max_wait_ms == 0 {
        return Ok(0);
    }
    if matches!(action, ConflictAction::Keep | ConflictAction::ReplaceBody) {
        return invalid(FIELD, "requires an action that changes the due time: `replace` or `replace_due_time`");
    }
    if message.due_at_ms != 0 {
        return invalid(FIELD, "cannot be combined with `due_at`; use `delay`");
    }
    if message.calendar.is_some() {
        return invalid(FIELD, "cannot be combined with `calendar`, because it could end while the calendar is closed");
    }
    if max_wait_ms < message.delay_ms {
        let delay = format_duration(message.delay_ms);
        let got = format_duration(max_wait_ms);
        return invalid(FIELD, format!("must be at least the message's delay of {delay} (got {got})"));
    }
    Ok(max_wait_ms)
}

#[cfg(test)]
mod tests {
    use dwell_machine::Content;
    use dwell_proto::v1::ConflictAction::{Keep, Replace, ReplaceBody, ReplaceDueTime, Unspecified};

    use super::*;

    fn message() -> PublishMessage {
        let content = Content { message_id: "m".into(), ..Default::default() };
        PublishMessage { content, delay_ms: 5000, ..Default::default() }
    }

    fn check(action: v1::ConflictAction, max_wait_ms: i64, message: &PublishMessage) -> Checked<u64> {
        on_conflict(v1::OnConflict { action: action.into(), max_wait_ms }, message).map(|it| it.max_wait_ms)
    }

    #[test]
    fn conflicting_options_are_rejected_by_name() {
        const MAX_WAIT: &str = "on_conflict.max_wait_ms";
        for (action, max_wait_ms, message, field) in [
            (Keep, 0, PublishMessage::default(), "on_conflict"),
            (Keep, 0, PublishMessage { dedupe_id: "d".into(), ..message() }, "on_conflict"),
            (Unspecified, 0, message(), "on_conflict.action"),
            (Keep, 5000, message(), MAX_WAIT),
            (ReplaceBody, 5000, message(), MAX_WAIT),
            (Replace, 5000, PublishMessage { delay_ms: 0, due_at_ms: 1, ..message() }, MAX_WAIT),
            (Replace, 4999, message(), MAX_WAIT),
            (Replace, -1, message(), MAX_WAIT),
            (Replace, i64::MAX, message(), MAX_WAIT),
        ] {
            assert_eq!(check(action, max_wait_ms, &message).unwrap_err().field, field, "{action:?} {max_wait_ms}");
        }
    }

    #[test]
    fn the_maximum_wait_can_equal_the_delay_or_be_unset() {
        assert_eq!(check(ReplaceDueTime, 5000, &message()), Ok(5000));
        assert_eq!(check(Keep, 0, &message()), Ok(0));
    }
}
