//! The JSON encoding of responses.

use std::collections::BTreeSet;

use dwell_client::{
    Calendar, CalendarPreview, Death, Delivery, Error, Firing, History, HistoryEvent, Message, Mutation,
    MutationOutcome, MutationProgress, Opening, Published, Queue, Schedule, StoredMessage,
};
use serde_json::{Value, json};

/// Returns the name of an error, as listed in `sdks/README.md`.
pub fn error_name(error: &anyhow::Error) -> &'static str {
    let Some(error) = error.downcast_ref::<Error>() else { return "not an error of the client" };
    match error {
        Error::NotFound(_) => "NotFound",
        // Address and TLS errors come from the client's configuration, not from the cluster.
        Error::InvalidArgument(_) | Error::Address { .. } | Error::Tls(_) => "InvalidArgument",
        Error::AlreadyExists(_) => "AlreadyExists",
        Error::FailedPrecondition(_) => "FailedPrecondition",
        Error::ResourceExhausted(_) => "ResourceExhausted",
        Error::Unauthenticated(_) => "Unauthenticated",
        Error::PermissionDenied(_) => "PermissionDenied",
        Error::Unroutable(_) => "Unroutable",
        Error::Rejected { .. } => "QueueFull",
        Error::LeaseLost => "LeaseLost",
        Error::Displaced => "Displaced",
        Error::Unavailable { .. } => "Unavailable",
        Error::Timeout { .. } | Error::Unknown(_) => "OutcomeUnknown",
        _ => "another error",
    }
}

/// Strips the prefix `kind` from a protobuf enum value's name and converts the rest to lowercase.
fn word(name: &str, kind: &str) -> String {
    name.strip_prefix(kind).unwrap_or(name).to_lowercase()
}

/// Encodes the name and the counts of a queue.
pub fn queue(queue: &Queue) -> Value {
    let counts = queue.counts.unwrap_or_default();
    json!({
        "name": queue.name,
        "scheduled": counts.scheduled,
        "ready": counts.ready,
        "leased": counts.leased,
        "failed": counts.failed,
    })
}

/// Encodes a schedule, without its history.
pub fn schedule(schedule: &Schedule) -> Value {
    json!({ "name": schedule.name, "version": schedule.version, "paused": schedule.paused })
}

/// Encodes one run of a schedule.
pub fn firing(firing: &Firing) -> Value {
    json!({ "outcome": word(firing.outcome().as_str_name(), "FIRING_OUTCOME_") })
}

/// Encodes a calendar, without the objects that use it.
pub fn calendar(calendar: &Calendar) -> Value {
    let time_zone = calendar.definition.as_ref().map(|definition| &definition.time_zone);
    json!({ "name": calendar.name, "version": calendar.version, "time_zone": time_zone, "open": calendar.open })
}

/// Encodes the next openings of a calendar, and the due time of a delay.
pub fn calendar_preview(preview: &CalendarPreview) -> Value {
    let opening = |opening: &Opening| {
        let start = opening.start.as_ref().map(|time| time.at_ms);
        let end = opening.end.as_ref().map(|time| time.at_ms);
        json!({ "start": start, "end": end })
    };
    let openings: Vec<Value> = preview.openings.iter().map(opening).collect();
    let due_at = preview.due.as_ref().map(|time| time.at_ms);
    json!({ "open": preview.open, "openings": openings, "due_at": due_at })
}

/// Encodes the result of a publish.
pub fn published(published: &Published) -> Value {
    let handles = [&published.handle].into_iter().chain(published.additional.iter().map(|copy| &copy.handle));
    json!({
        "queues": handles.map(|handle| &handle.queue).collect::<Vec<_>>(),
        "duplicate": published.original_state.is_some(),
        "original_state": published.original_state.map(|state| word(state.as_str_name(), "ORIGINAL_STATE_")),
        "conflict": published.conflict.map(|conflict| word(conflict.outcome().as_str_name(), "CONFLICT_OUTCOME_")),
        "capped": published.conflict.is_some_and(|conflict| conflict.capped),
        "due_at": published.due_at_ms,
    })
}

/// Returns the number of distinct messages stored.
pub fn stored(published: &[Published]) -> Value {
    published.iter().map(|one| (&one.handle.queue, one.handle.sequence)).collect::<BTreeSet<_>>().len().into()
}

/// Encodes a delivered message.
pub fn delivery(delivery: &Delivery) -> Value {
    let mut answer = content(&delivery.message, &delivery.deaths);
    answer["attempt"] = delivery.attempt.into();
    answer["exchange"] = delivery.exchange.clone().into();
    answer["routing_key"] = delivery.routing_key.clone().into();
    answer["group"] = delivery.group.clone().into();
    answer["due_at"] = delivery.due_at_ms.into();
    answer
}

/// Encodes a stored message, as returned by `get` or `browse`.
pub fn standing(stored: &StoredMessage) -> Value {
    let mut answer = content(&stored.message.clone().unwrap_or_default(), &stored.deaths);
    answer["attempt"] = stored.attempt.into();
    answer["state"] = word(stored.state().as_str_name(), "MESSAGE_STATE_").into();
    answer["due_at"] = stored.due_at_ms.into();
    answer
}

/// Encodes the history of a message.
pub fn history(history: &History) -> Value {
    let event = |event: &HistoryEvent| {
        let kind = word(event.kind().as_str_name(), "HISTORY_EVENT_KIND_");
        let disposition = word(event.disposition().as_str_name(), "DISPOSITION_");
        let HistoryEvent { attempt, error, worker, .. } = event;
        json!({ "kind": kind, "attempt": attempt, "error": error, "worker": worker, "disposition": disposition })
    };
    let events: Vec<Value> = history.events.iter().map(event).collect();
    json!({ "events": events, "enabled": history.enabled, "complete": history.complete })
}

fn content(message: &Message, deaths: &[Death]) -> Value {
    let death = |death: &Death| {
        let reason = word(death.reason().as_str_name(), "DEATH_REASON_");
        json!({ "queue": death.queue, "reason": reason, "error": death.error, "worker": death.worker })
    };
    json!({
        "body": body(&message.body),
        "id": message.message_id,
        "headers": message.headers,
        "priority": message.priority,
        "content_type": message.content_type,
        "correlation_id": message.correlation_id,
        "reply_to": message.reply_to,
        "deaths": deaths.iter().map(death).collect::<Vec<_>>(),
    })
}

/// Encodes a message body. A body that is not valid UTF-8 is hex-encoded, as in `hex:00ff`.
fn body(bytes: &[u8]) -> String {
    let hex = || bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    std::str::from_utf8(bytes).map_or_else(|_| format!("hex:{}", hex()), str::to_owned)
}

/// Encodes the result of recalling, rescheduling, expiring or retrying messages. `outcomes` and `holding_queues` have
/// one entry per message. `outcome` is the client's summary.
pub fn mutation(mutation: &Mutation) -> Value {
    let name = |outcome: MutationOutcome| word(outcome.as_str_name(), "MUTATION_OUTCOME_");
    let outcomes: Vec<String> = mutation.mutated.iter().map(|mutated| name(mutated.outcome)).collect();
    let holding_queues: Vec<&str> =
        mutation.mutated.iter().map(|mutated| mutated.holding_queue.as_deref().unwrap_or_default()).collect();
    json!({
        "outcome": name(mutation.outcome()),
        "outcomes": outcomes,
        "holding_queues": holding_queues,
        "due_at": mutation.due_at_ms,
    })
}

/// Encodes the result of a bulk operation.
pub fn progress(progress: &MutationProgress) -> Value {
    json!({
        "complete": progress.done && progress.skipped == 0 && progress.queues_denied == 0 && !progress.may_be_incomplete,
        "matched": progress.matched,
        "mutated": progress.mutated,
        "revoked": progress.revoked,
        "retries_cancelled": progress.retries_cancelled,
        "failed_removed": progress.failed_removed,
        "skipped": progress.skipped,
        "leased": progress.leased,
        "held": progress.held,
        "holding_queues": progress.holding_queues,
        "failed": progress.failed,
        "expired": progress.expired,
        "queue_missing": progress.queue_missing,
        "queue_full": progress.queue_full,
        "superseded": progress.superseded,
    })
}
