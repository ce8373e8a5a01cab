//! Table and JSON output for queues.

use dwell_client::{
    AmqpOverflow, BackoffKind, DeadLetterStrategy, DeclaredQueueSettings, DeclaredRateLimit, ExclusiveOwner, Overflow,
    Queue, QueueType, rate,
};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::output::{self, Listed, OutputFormat};
use crate::time::{format_duration_ms, format_time_ms};

/// The largest valid backoff cap (10 years). A queue with this cap is displayed as having no cap.
const CAP_MS_MAX: i64 = 10 * 365 * 24 * 60 * 60 * 1000;

impl Listed<10> for Queue {
    const COLUMNS: [&str; 10] =
        ["queue", "scheduled", "ready", "leased", "failed", "retained", "bytes", "consumers", "status", "problems"];
    const EMPTY: &str = "no queues; create one with `dwell queue declare QUEUE`";

    fn row(&self) -> [String; 10] {
        let counts = self.counts.unwrap_or_default();
        let paused = self.settings.as_ref().is_some_and(|settings| settings.paused);
        [
            self.name.clone(),
            counts.scheduled.to_string(),
            counts.ready.to_string(),
            counts.leased.to_string(),
            counts.failed.to_string(),
            counts.retained.to_string(),
            counts.bytes.to_string(),
            self.consumers.to_string(),
            if paused { "paused" } else { "active" }.to_owned(),
            self.problems.join("; "),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::Queue::from(self.clone()))
    }
}

pub fn print_one(format: OutputFormat, queue: &Queue) -> anyhow::Result<()> {
    output::record(format, &rows(queue), queue.to_json())
}

fn rows(queue: &Queue) -> Vec<(&'static str, String)> {
    let counts = queue.counts.unwrap_or_default();
    let mut rows = vec![
        ("queue", queue.name.clone()),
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
    rows.extend((due_at_ms != 0).then(|| ("oldest ready", format_time_ms(due_at_ms))));
    rows.extend(queue.has_suspect.then(|| ("suspect", "a message waits for an idle consumer after a crash".into())));
    rows.extend((!queue.owner.is_empty()).then(|| ("declared by", queue.owner.clone())));
    rows.extend((!queue.declared_with.is_empty()).then(|| ("declared with", queue.declared_with.clone())));
    rows.extend(exclusive_owner_name(queue).map(|exclusive_owner| ("exclusive owner", exclusive_owner.to_owned())));
    rows.extend((!queue.policy.is_empty()).then(|| ("policy", queue.policy.clone())));
    rows.extend((!queue.operator_policy.is_empty()).then(|| ("operator policy", queue.operator_policy.clone())));
    rows.extend(queue.problems.iter().map(|problem| ("problem", problem.clone())));
    rows.extend(settings_rows(&queue.settings.clone().unwrap_or_default()));
    rows.extend(queue.settings.iter().flat_map(failed_rows));
    rows.extend(limit_rows(queue));
    rows.extend(history_rows(queue));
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
        ("redriven", totals.redriven),
        ("routed", totals.routed),
        ("unroutable", totals.unroutable),
        ("delays ignored", totals.delays_ignored),
    ];
    rows.extend(totals.into_iter().filter(|(_, count)| *count > 0).map(|(name, count)| (name, count.to_string())));
    rows
}

/// Returns a table row for each of the queue's active settings.
fn settings_rows(settings: &DeclaredQueueSettings) -> Vec<(&'static str, String)> {
    let duration = |milliseconds: i64| (milliseconds != 0).then(|| format_duration_ms(milliseconds));
    let number = |number: u64| (number != 0).then(|| number.to_string());
    let flag = |set: bool| set.then(|| "yes".to_owned());
    let limited = settings.messages_max > 0 || settings.bytes_max > 0 || settings.ready_bytes_max > 0;
    let attempts = number(settings.attempts_max.into()).unwrap_or_else(|| "unlimited".to_owned());
    let dead_letter = settings.dead_letter.as_ref().map(|dead_letter| {
        match (dead_letter.exchange.as_str(), dead_letter.routing_key.as_deref()) {
            ("", Some(queue)) => format!("queue {queue}"),
            ("", None) => "the queue named by their routing key".to_owned(),
            (exchange, Some(key)) => format!("exchange {exchange}, key {key}"),
            (exchange, None) => format!("exchange {exchange}"),
        }
    });
    let backoff = settings.backoff.map(|backoff| {
        let cap = duration(backoff.cap_ms)
            .filter(|_| backoff.cap_ms < CAP_MS_MAX)
            .map(|cap| format!(", at most {cap}"))
            .unwrap_or_default();
        let jitter = number(backoff.jitter_percent.into()).map(|jitter| format!(", {jitter}% jitter"));
        let base = format_duration_ms(backoff.base_ms);
        format!("{} from {base}{cap}{}", backoff_name(backoff.kind()), jitter.unwrap_or_default())
    });
    let amqp = settings.amqp.unwrap_or_default();
    // A limit of 0 is stored as a placeholder value and a flag, because 0 means unlimited.
    let length = |limit: u64| if amqp.zero_length && limit == 1 { Some("0".to_owned()) } else { number(limit) };
    let message_ttl = if amqp.zero_ttl { Some("0s".to_owned()) } else { duration(settings.message_ttl_ms) };
    let rows = [
        ("queue type", queue_type_name(amqp.queue_type()).map(str::to_owned)),
        ("lease timeout", duration(settings.lease_timeout_ms)),
        ("work timeout", duration(settings.work_timeout_ms)),
        ("max attempts", Some(attempts)),
        ("backoff", backoff),
        ("dead letters to", dead_letter),
        ("dead-letter strategy", settings.dead_letter.is_some().then(|| strategy_name(settings).to_owned())),
        ("default delay", duration(settings.default_delay_ms)),
        ("message TTL", message_ttl),
        ("idle TTL", duration(settings.idle_ttl_ms)),
        ("idle discards", flag(settings.idle_discards)),
        ("auto-delete", flag(settings.auto_delete)),
        ("max messages", length(settings.messages_max)),
        ("limit ready only", flag(settings.limits_ready)),
        ("max bytes", number(settings.bytes_max)),
        ("max ready bytes", length(settings.ready_bytes_max)),
        ("overflow", limited.then(|| overflow_name(settings.overflow()).to_owned())),
        ("AMQP overflow", amqp_overflow_name(amqp.overflow()).map(str::to_owned)),
        ("ignores priority", flag(amqp.ignores_priority)),
        ("max priority", settings.priority_max.filter(|max| *max < 255).map(|max| max.to_string())),
        ("dedupe window", duration(settings.dedupe_window_ms)),
        ("aging", duration(settings.aging_ms)),
        ("single consumer", flag(settings.single_active_consumer)),
        ("paused", flag(settings.paused)),
    ];
    rows.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns a table row for the handling of failed messages, and one for each limit that differs from its default.
fn failed_rows(settings: &DeclaredQueueSettings) -> Vec<(&'static str, String)> {
    let discards = settings.failed.map_or(settings.amqp.is_some(), |failed| failed.discard);
    let (action, failed) = (if discards { "discard" } else { "keep" }, settings.failed.unwrap_or_default());
    let rows = [
        settings.dead_letter.is_none().then(|| ("on failure", action.to_owned())),
        (failed.retention_ms != 0).then(|| ("failed retention", format_duration_ms(failed.retention_ms))),
        (failed.bytes_max != 0).then(|| ("max failed bytes", failed.bytes_max.to_string())),
    ];
    rows.into_iter().flatten().collect()
}

/// Returns a table row for each delivery limit, and one for the number of ready messages that the limits let start.
fn limit_rows(queue: &Queue) -> Vec<(&'static str, String)> {
    let Some(settings) = &queue.settings else { return Vec::new() };
    let rate_text = |limit: DeclaredRateLimit| format!("{}, burst {}", rate::format(limit), limit.burst);
    let number = |number: u32| (number != 0).then(|| number.to_string());
    let rows = [
        ("rate limit", settings.rate_limit.map(rate_text)),
        ("max concurrency", number(settings.concurrency_max)),
        ("group rate limit", settings.group_rate_limit.map(rate_text)),
        ("max group concurrency", number(settings.group_concurrency_max)),
        ("round-robin", settings.round_robin.then(|| "yes".to_owned())),
    ];
    let mut rows: Vec<_> = rows.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    if !rows.is_empty() {
        rows.push(("deliverable", queue.deliverable.to_string()));
    }
    rows
}

/// Returns a table row for each history setting that differs from its default, and one for the size of the history.
fn history_rows(queue: &Queue) -> Vec<(&'static str, String)> {
    let history = queue.settings.as_ref().and_then(|settings| settings.history).unwrap_or_default();
    let rows = [
        history.disabled.then(|| ("history", "disabled".to_owned())),
        history.all_messages.then(|| ("history", "all messages".to_owned())),
        (history.retention_ms != 0).then(|| ("history retention", format_duration_ms(history.retention_ms))),
        (history.bytes_max != 0).then(|| ("max history bytes", history.bytes_max.to_string())),
        (queue.history_bytes != 0).then(|| ("history bytes", queue.history_bytes.to_string())),
    ];
    rows.into_iter().flatten().collect()
}

fn backoff_name(kind: BackoffKind) -> &'static str {
    match kind {
        BackoffKind::Fixed | BackoffKind::Unspecified => "fixed",
        BackoffKind::Linear => "linear",
        BackoffKind::Exponential => "exponential",
    }
}

fn exclusive_owner_name(queue: &Queue) -> Option<&'static str> {
    match queue.exclusive_owner() {
        ExclusiveOwner::Unspecified => None,
        ExclusiveOwner::Attached => Some("attached"),
        ExclusiveOwner::Detached => Some("away"),
    }
}

fn overflow_name(overflow: Overflow) -> &'static str {
    match overflow {
        Overflow::Reject | Overflow::Unspecified => "reject",
        Overflow::DropHead => "drop-head",
        Overflow::DeadLetterHead => "dead-letter-head",
    }
}

/// Returns the name of the dead-letter strategy that is in effect.
fn strategy_name(settings: &DeclaredQueueSettings) -> &'static str {
    match (settings.dead_letter_strategy(), settings.amqp) {
        (DeadLetterStrategy::AtLeastOnce, _) | (DeadLetterStrategy::Unspecified, None) => "at-least-once",
        (DeadLetterStrategy::AtMostOnce, _) | (DeadLetterStrategy::Unspecified, Some(_)) => "at-most-once",
    }
}

fn queue_type_name(queue_type: QueueType) -> Option<&'static str> {
    match queue_type {
        QueueType::Unspecified => None,
        QueueType::Classic => Some("classic"),
        QueueType::Quorum => Some("quorum"),
    }
}

fn amqp_overflow_name(overflow: AmqpOverflow) -> Option<&'static str> {
    match overflow {
        AmqpOverflow::Unspecified => None,
        AmqpOverflow::DropHead => Some("drop-head"),
        AmqpOverflow::RejectPublish => Some("reject-publish"),
        AmqpOverflow::RejectPublishDlx => Some("reject-publish-dlx"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_shows_the_effective_settings_of_an_amqp_queue() {
        let amqp =
            dwell_client::AmqpSettings { queue_type: QueueType::Quorum.into(), zero_ttl: true, ..Default::default() };
        let settings = dwell_client::QueueSettings::default().dead_letter_queue("failed").amqp(amqp);
        let rows = settings_rows(settings.values());
        for (name, value) in [("queue type", "quorum"), ("message TTL", "0s"), ("dead-letter strategy", "at-most-once")]
        {
            assert!(rows.contains(&(name, value.to_owned())), "{rows:?}");
        }
    }

    #[test]
    fn describe_omits_unset_settings() {
        let settings = DeclaredQueueSettings {
            lease_timeout_ms: 30_000,
            attempts_max: 4,
            priority_max: Some(255),
            paused: true,
            ..Default::default()
        };
        let problems = vec!["its dead letters are lost".to_owned()];
        let queue = Queue { name: "q".into(), settings: Some(settings), problems, ..Default::default() };
        let rows = rows(&queue);
        assert!(rows.contains(&("problem", "its dead letters are lost".to_owned())));
        assert!(rows.contains(&("lease timeout", "30s".to_owned())));
        assert!(rows.contains(&("max attempts", "4".to_owned())));
        assert!(rows.contains(&("paused", "yes".to_owned())));
        assert!(rows.iter().all(|(name, _)| !["overflow", "max priority", "backoff", "published"].contains(name)));
        assert_eq!(queue.to_json()["settings"]["attempts_max"], 4);
    }
}
