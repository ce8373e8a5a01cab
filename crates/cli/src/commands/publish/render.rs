//! Text and JSON output for the results of a publish.

use dwell_client::{ConflictOutcome, ConflictResult, Handle, OriginalState, PublishOutcome, Published};
use serde_json::{Value, json};

use crate::output::json_fields;
use crate::output::render::{handle_text, value_name};
use crate::time::format_time_ms;

/// Describes the result of publishing one message.
///
/// Only `original_state` marks a duplicate. The field `duplicate` is also set if the client has retried its own request.
pub fn describe(published: &Published, due_at_ms: Option<i64>) -> String {
    if let Some(conflict) = published.conflict {
        // Each queue resolves the conflict on its own.
        let copies = published.additional.iter().filter_map(|copy| Some(conflict_text(&copy.handle, copy.conflict?)));
        return std::iter::once(conflict_text(&published.handle, conflict))
            .chain(copies)
            .collect::<Vec<_>>()
            .join("\n");
    }
    let when = due_at_ms.map(|at_ms| format!(", due {}", format_time_ms(at_ms))).unwrap_or_default();
    let handles: Vec<_> = std::iter::once(&published.handle)
        .chain(published.additional.iter().map(|copy| &copy.handle))
        .map(handle_text)
        .collect();
    let handles = handles.join(" and ");
    match published.original_state {
        // At least one queue discarded the message as a duplicate. Other destination queues may still have stored it.
        Some(original_state) => {
            format!("skipped duplicate: {handles} has the same dedupe ID and {}", state_text(original_state))
        }
        None => format!("published {handles}{when}"),
    }
}

fn conflict_text(handle: &Handle, conflict: ConflictResult) -> String {
    let handle = handle_text(handle);
    let action = match conflict.outcome() {
        ConflictOutcome::Inserted | ConflictOutcome::Unspecified => format!("published {handle}"),
        ConflictOutcome::Kept => format!("kept the waiting message {handle}"),
        ConflictOutcome::Replaced => format!("replaced the waiting message with {handle}"),
        ConflictOutcome::Rescheduled => format!("rescheduled the waiting message {handle}"),
        ConflictOutcome::Successor => format!("published {handle} as the successor of a leased message"),
    };
    let capped = if conflict.capped { " (limited by --max-wait)" } else { "" };
    format!("{action}, due {}{capped}", format_time_ms(conflict.due_at_ms))
}

fn conflict_json(conflict: ConflictResult) -> Value {
    json_fields!(conflict => due_at_ms, capped; "outcome": value_name(conflict.outcome()))
}

fn state_text(original_state: OriginalState) -> &'static str {
    match original_state {
        OriginalState::Unspecified => "was published earlier",
        OriginalState::Scheduled => "is scheduled",
        OriginalState::Ready => "is ready",
        OriginalState::Leased => "is leased to a consumer",
        OriginalState::Gone => "is no longer in the queue",
    }
}

/// Converts the result of publishing one message to JSON.
pub fn to_json(outcome: &PublishOutcome, due_at_ms: Option<i64>) -> Value {
    let published = match outcome {
        PublishOutcome::Stored(published) | PublishOutcome::Duplicate(published) => published,
        PublishOutcome::Unroutable => return json!({ "outcome": "unroutable" }),
        PublishOutcome::Rejected { queue, explanation } => {
            return json!({ "outcome": "rejected", "rejected_by": queue, "explanation": explanation });
        }
    };
    let additional = published.additional.iter().map(|copy| {
        json_fields! {
            copy.handle => queue, sequence;
            "duplicate": copy.original_state.is_some(),
            "conflict": copy.conflict.map(conflict_json),
        }
    });
    json_fields! {
        published.handle => namespace, queue, sequence;
        "outcome": if matches!(outcome, PublishOutcome::Duplicate(_)) { "duplicate" } else { "stored" },
        "duplicate": published.original_state.is_some(),
        "original_state": published.original_state.map(value_name),
        "due_at_ms": due_at_ms,
        "conflict": published.conflict.map(conflict_json),
        "additional": additional.collect::<Vec<_>>(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_delay_is_reported() {
        let handle = Handle { namespace: "n".into(), queue: "q".into(), sequence: 7 };
        let conflict = ConflictResult { outcome: ConflictOutcome::Replaced.into(), due_at_ms: 1000, capped: true };
        let expected = "replaced the waiting message with n/q/7, due 1970-01-01T00:00:01.000Z (limited by --max-wait)";
        assert_eq!(conflict_text(&handle, conflict), expected);
        assert_eq!(conflict_json(conflict), json!({ "outcome": "replaced", "due_at_ms": 1000, "capped": true }));
    }

    #[test]
    fn a_message_that_the_client_sent_twice_is_not_a_duplicate() {
        let result = dwell_proto::v1::PublishResult {
            outcome: dwell_proto::v1::PublishOutcome::Stored.into(),
            handle: Some(Handle { namespace: "n".into(), queue: "q".into(), sequence: 7 }),
            duplicate: true,
            ..Default::default()
        };
        let outcome = PublishOutcome::from(result);
        let PublishOutcome::Stored(published) = &outcome else { panic!("{outcome:?}") };

        assert_eq!(describe(published, None), "published n/q/7");
        assert_eq!(to_json(&outcome, None)["duplicate"], false);
    }

    #[test]
    fn outcomes_are_named_in_json() {
        assert_eq!(to_json(&PublishOutcome::Unroutable, None), json!({ "outcome": "unroutable" }));
        let rejected = to_json(&PublishOutcome::Rejected { queue: "full".into(), explanation: String::new() }, None);
        assert_eq!(rejected["rejected_by"], "full");
        assert_eq!(value_name(OriginalState::Leased), "leased");
    }
}
