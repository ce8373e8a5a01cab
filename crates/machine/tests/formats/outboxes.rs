//! Golden-file tests for outboxes.

use dwell_machine::*;

use crate::formats::scenario::{START_MS, check_log};

#[test]
fn outboxes_match_the_recorded_files() {
    let id = |name: &str| OutboxId { user: "relay".into(), name: name.into() };
    let report = |name| Command::ReportOutbox(OutboxReport { id: id(name), failed_rows: 2, problem: "failed".into() });
    let log = vec![
        (START_MS, vec![report("present"), report("absent"), report("deleted")]),
        (START_MS + 60_000, vec![Command::MarkOutboxAbsent(id("absent")), Command::DeleteOutbox(id("deleted"))]),
    ];
    check_log("outboxes", log);
}
