//! Table and JSON output for queues.

use dwell_client::{ExclusiveOwner, Queue, rate};
use dwell_http::resources;
use serde_json::{Value, json};

use super::health::status_text;
use crate::arguments::choice_name;
use crate::output::{self, Listed, OutputFormat};
use crate::time::format_time_ms;

/// The largest valid backoff cap (10 years). A queue with this cap is displayed as having no cap.
const CAP_MS_MAX: i64 = 10 * 365 * 24 * 60 * 60 * 1000;

impl Listed<10> for Queue {
    const COLUMNS: [&str; 10] =
        ["queue", "scheduled", "ready", "leased", "failed", "retained", "bytes", "consumers", "status", "warnings"];
    const EMPTY: &str = "no queues; create one with `dwell queue declare QUEUE`";

    fn row(&self) -> [String; 10] {
        let counts = self.counts.unwrap_or_default();
        let pushes = self.settings.as_ref().is_some_and(|settings| settings.push.is_some());
        [
            self.name.clone(),
            counts.scheduled.to_string(),
            counts.ready.to_string(),
            counts.leased.to_string(),
            counts.failed.to_string(),
            counts.retained.to_string(),
            counts.bytes.to_string(),
            if pushes { format!("{} (push)", self.consumers) } else { self.consumers.to_string() },
            status_text(self),
            self.warnings.join("; "),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Queue::from(self.clone()))
    }
}

pub fn print_one(format: OutputFormat, queue: &Queue) -> anyhow::Result<()> {
    output::record(format, &rows(queue), queue.to_json())
}

fn rows(queue: &Queue) -> Vec<(String, String)> {
    let counts = queue.counts.unwrap_or_default();
    let health = queue.health.clone().unwrap_or_default();
    let mut rows = vec![
        ("queue", queue.name.clone()),
        ("status", status_text(queue)),
        ("explanation", health.explanation),
        ("scheduled", counts.scheduled.to_string()),
        ("ready", counts.ready.to_string()),
        ("leased", counts.leased.to_string()),
        ("failed", counts.failed.to_string()),
        ("retained", counts.retained.to_string()),
        ("bytes", counts.bytes.to_string()),
        ("consumers", queue.consumers.to_string()),
        ("created", format_time_ms(queue.created_at_ms)),
    ];
    let due_at_ms = queue.oldest_due_at_ms;
    rows.extend((due_at_ms != 0).then(|| ("waiting since", format_time_ms(due_at_ms))));
    rows.extend(queue.has_suspect.then(|| ("suspect", "a message waits for an idle consumer after a crash".into())));
    rows.extend((queue.version != 0).then(|| ("version", queue.version.to_string())));
    rows.extend((!queue.owner.is_empty()).then(|| ("declared by", queue.owner.clone())));
    rows.extend((!queue.declared_with.is_empty()).then(|| ("declared with", queue.declared_with.clone())));
    rows.extend(exclusive_owner_name(queue).map(|exclusive_owner| ("exclusive owner", exclusive_owner.to_owned())));
    rows.extend((!queue.policy.is_empty()).then(|| ("policy", queue.policy.clone())));
    rows.extend((!queue.operator_policy.is_empty()).then(|| ("operator policy", queue.operator_policy.clone())));
    rows.extend(queue.warnings.iter().map(|warning| ("warning", warning.clone())));
    rows.extend((queue.deliverable != counts.ready).then(|| ("deliverable", queue.deliverable.to_string())));
    rows.extend((queue.history_bytes != 0).then(|| ("history bytes", queue.history_bytes.to_string())));
    let mut rows: Vec<_> = rows.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    add_settings(&mut rows, "", &shown_settings(queue));
    let totals = queue.totals.unwrap_or_default();
    let totals = [
        ("published", totals.published),
        ("delivered", totals.delivered),
        ("acknowledged", totals.acknowledged),
        ("returned", totals.returned),
        ("expired", totals.expired),
        ("exhausted", totals.exhausted),
        ("rejected", totals.rejected),
        ("overflowed", totals.overflowed),
        ("recalled", totals.recalled),
        ("revoked", totals.revoked),
        ("replaced", totals.replaced),
        ("snoozed", totals.snoozed),
        ("dead-lettered", totals.dead_lettered),
        ("refused", totals.refused),
        ("deduplicated", totals.deduplicated),
        ("dead letters lost", totals.dead_letters_lost),
        ("failed dropped", totals.failed_dropped),
        ("requeued", totals.requeued),
        ("moved", totals.moved),
        ("routed", totals.routed),
        ("unroutable", totals.unroutable),
        ("delays ignored", totals.delays_ignored),
    ];
    rows.extend(
        totals.into_iter().filter(|(_, count)| *count > 0).map(|(name, count)| (name.to_owned(), count.to_string())),
    );
    rows
}

/// Returns the JSON form of a queue's settings, with the defaults that matter filled in and the others removed.
fn shown_settings(queue: &Queue) -> Value {
    let mut shown = queue.to_json()["settings"].take();
    let settings = queue.settings.clone().unwrap_or_default();
    if settings.attempts_max == 0 {
        shown["attempts_max"] = json!("unlimited");
    }
    if settings.messages_max == 0 && settings.bytes_max == 0 && settings.ready_bytes_max == 0 {
        shown["overflow"].take();
    }
    if settings.priority_max == Some(u8::MAX.into()) {
        shown["priority_max"].take();
    }
    if settings.backoff.is_some_and(|backoff| backoff.cap_ms >= CAP_MS_MAX) {
        shown["backoff"]["cap"].take();
    }
    for (name, limit) in [("rate_limit", settings.rate_limit), ("group_rate_limit", settings.group_rate_limit)] {
        shown[name] = json!(limit.map(|limit| format!("{}, burst {}", rate::format(limit), limit.burst)));
    }
    if let Some(to) = &settings.dead_letter {
        shown["dead_letter"] = json!(match (to.exchange.as_str(), &to.routing_key) {
            ("", Some(queue)) => format!("queue {queue}"),
            ("", None) => "the queue named by the message's routing key".to_owned(),
            (exchange, Some(key)) => format!("exchange {exchange}, routing key {key}"),
            (exchange, None) => format!("exchange {exchange}"),
        });
        if settings.dead_letter_strategy == 0 {
            shown["dead_letter_strategy"] = json!(settings.amqp.map_or("at_least_once", |_| "at_most_once"));
        }
    } else {
        let discards = settings.failed.map_or(settings.amqp.is_some(), |failed| failed.discard);
        shown["failed"]["discard"] = json!(if discards { "yes" } else { "no" });
    }
    if let Some(push) = &settings.push {
        let listed = |names: Vec<&str>| json!((!names.is_empty()).then(|| names.join(", ")));
        shown["push"]["headers"] = listed(push.headers.keys().map(String::as_str).collect());
        shown["push"]["message_headers"] = listed(push.message_headers.iter().map(String::as_str).collect());
        shown["push"]["unsigned"].take();
        shown["push"]["signed"] = json!(if queue.push_signed { "yes" } else { "no" });
        shown["push"]["owner"] = json!((!queue.push_owner.is_empty()).then_some(&queue.push_owner));
    }
    // Enum values are shown as the flags take them.
    for name in ["overflow", "dead_letter_strategy"] {
        shown[name] = json!(shown[name].as_str().map(|value| value.replace('_', "-")));
    }
    if let Some(amqp) = settings.amqp {
        shown["amqp"] = json!({
            "queue_type": choice_name(amqp.queue_type()),
            "overflow": choice_name(amqp.overflow()),
            "ignores_priority": amqp.ignores_priority,
        });
        // A limit of 0 is stored as a placeholder value and a flag, because 0 means unlimited.
        if amqp.zero_ttl {
            shown["message_ttl"] = json!("0s");
        }
        for name in ["messages_max", "ready_bytes_max"] {
            if amqp.zero_length && shown[name] == 1 {
                shown[name] = json!(0);
            }
        }
    }
    shown
}

/// Adds a row for each value that is set, labeled with its path, such as `backoff.base`.
fn add_settings(rows: &mut Vec<(String, String)>, prefix: &str, settings: &Value) {
    for (name, value) in settings.as_object().into_iter().flatten() {
        let path = format!("{prefix}{name}");
        match value {
            Value::Null | Value::Bool(false) => {}
            Value::Bool(true) => rows.push((path, "yes".to_owned())),
            Value::Object(_) => add_settings(rows, &format!("{path}."), value),
            Value::String(text) => rows.push((path, text.clone())),
            other => rows.push((path, other.to_string())),
        }
    }
}

fn exclusive_owner_name(queue: &Queue) -> Option<&'static str> {
    match queue.exclusive_owner() {
        ExclusiveOwner::Unspecified => None,
        ExclusiveOwner::Attached => Some("attached"),
        ExclusiveOwner::Detached => Some("away"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_shows_the_effective_settings_of_an_amqp_queue() {
        let amqp = dwell_client::AmqpSettings {
            queue_type: dwell_client::QueueType::Quorum.into(),
            zero_ttl: true,
            ..Default::default()
        };
        let settings = dwell_client::QueueSettings::default().dead_letter_queue("failed").amqp(amqp);
        let rows = rows(&Queue { settings: Some(settings.values().clone()), ..Default::default() });
        for (name, value) in
            [("amqp.queue_type", "quorum"), ("message_ttl", "0s"), ("dead_letter_strategy", "at-most-once")]
        {
            assert!(rows.contains(&(name.to_owned(), value.to_owned())), "{rows:?}");
        }
    }

    #[test]
    fn describe_omits_unset_settings() {
        let settings = dwell_client::DeclaredQueueSettings {
            lease_timeout_ms: 30_000,
            attempts_max: 4,
            priority_max: Some(255),
            paused: true,
            ..Default::default()
        };
        let warnings = vec!["its dead letters are lost".to_owned()];
        let queue = Queue { name: "q".into(), settings: Some(settings), warnings, ..Default::default() };
        let rows = rows(&queue);
        assert!(rows.contains(&("warning".to_owned(), "its dead letters are lost".to_owned())));
        assert!(rows.contains(&("lease_timeout".to_owned(), "30s".to_owned())));
        assert!(rows.contains(&("attempts_max".to_owned(), "4".to_owned())));
        assert!(rows.contains(&("paused".to_owned(), "yes".to_owned())));
        assert!(
            rows.iter().all(|(name, _)| !["overflow", "priority_max", "backoff", "published"].contains(&name.as_str()))
        );
        assert_eq!(queue.to_json()["settings"]["attempts_max"], 4);
    }
}
