//! Validates requests about outboxes.

use dwell_machine::limits::OUTBOX_PROBLEM_BYTES_MAX;
use dwell_machine::{OutboxId, OutboxReport};
use dwell_proto::v1;

use super::{Checked, invalid, optional_name, size_at_most, text};

/// Validates the report of a relay that runs as `user`.
pub fn report_outbox(user: &str, request: v1::ReportOutboxRequest) -> Checked<OutboxReport> {
    let v1::ReportOutboxRequest { name, failed_rows, problem, lag_ms: _ } = request;
    size_at_most("problem", problem.len(), OUTBOX_PROBLEM_BYTES_MAX)?;
    Ok(OutboxReport { id: outbox_id(user, name)?, failed_rows, problem })
}

/// Validates a deletion that `caller` requests, and returns the outbox.
pub fn delete_outbox(caller: &str, request: v1::DeleteOutboxRequest) -> Checked<OutboxId> {
    let user = request.user.as_deref();
    optional_name("user", user.unwrap_or_default())?;
    outbox_id(user.unwrap_or(caller), request.name)
}

/// Accepts any character, because the name is derived from that of a PostgreSQL database.
fn outbox_id(user: &str, name: String) -> Checked<OutboxId> {
    if name.is_empty() {
        return invalid("name", "must not be empty");
    }
    text("name", &name)?;
    Ok(OutboxId { user: user.to_owned(), name })
}
