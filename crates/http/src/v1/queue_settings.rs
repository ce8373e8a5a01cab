//! The JSON form of queue settings.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::json::{Duration, ProtoEnum as _, present, proto_enum};

proto_enum! {
    /// The action to take when a message arrives at a full queue. Defaults to `reject`.
    Overflow { Reject, DropHead, DeadLetterHead }
}

proto_enum! {
    /// Whether a dead letter without a route is retained (`at_least_once`, the default) or dropped.
    DeadLetterStrategy { AtLeastOnce, AtMostOnce }
}

proto_enum! {
    /// How the retry delay grows. Defaults to `fixed`.
    BackoffKind { Fixed, Linear, Exponential }
}

/// Returns the name that a field of [`QueueSettings`] has in the protobuf message.
pub fn proto_field(name: String) -> String {
    let durations =
        ["lease_timeout", "work_timeout", "default_delay", "message_ttl", "idle_ttl", "dedupe_window", "aging"];
    if durations.contains(&name.as_str()) { name + "_ms" } else { name }
}

/// The settings of a queue. Null selects the default, which for a limit is no limit.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct QueueSettings {
    /// The time for settling a message that was leased with `receive`. Defaults to 30 seconds.
    lease_timeout: Option<Duration>,
    /// The time that a streaming consumer has to settle a message.
    work_timeout: Option<Duration>,
    /// The delay for messages that have neither `delay` nor `due_at`.
    default_delay: Option<Duration>,
    /// The time to live of ready messages.
    message_ttl: Option<Duration>,
    /// The time after which an empty, unused queue is deleted.
    idle_ttl: Option<Duration>,
    /// How long a `dedupe_id` is remembered. Defaults to 5 minutes.
    dedupe_window: Option<Duration>,
    /// The waiting time that is worth one priority level.
    aging: Option<Duration>,
    /// The number of deliveries after which a message is dead-lettered or kept as failed.
    attempts_max: Option<u32>,
    backoff: Option<Backoff>,
    dead_letter: Option<DeadLetter>,
    dead_letter_strategy: Option<DeadLetterStrategy>,
    failed: Option<FailedSettings>,
    /// The maximum number of messages.
    messages_max: Option<u64>,
    /// The maximum total size of bodies and headers.
    bytes_max: Option<u64>,
    /// The maximum total size of the bodies of ready messages.
    ready_bytes_max: Option<u64>,
    /// If true, only ready messages count toward `messages_max`.
    limits_ready: Option<bool>,
    overflow: Option<Overflow>,
    rate_limit: Option<RateLimit>,
    /// The maximum number of leased messages.
    concurrency_max: Option<u32>,
    group_rate_limit: Option<RateLimit>,
    /// The maximum number of leased messages per group. Defaults to 1.
    group_concurrency_max: Option<u32>,
    /// If true, groups take turns.
    round_robin: Option<bool>,
    /// If true, no messages are delivered.
    paused: Option<bool>,
    /// The highest priority. Defaults to 255, and cannot be changed later.
    priority_max: Option<u32>,
    /// If true, one consumer at a time receives messages. Cannot be changed later.
    single_active_consumer: Option<bool>,
    /// If true, the queue is deleted when its last consumer leaves.
    auto_delete: Option<bool>,
    /// If true, `idle_ttl` also deletes a queue that has messages.
    idle_discards: Option<bool>,
    history: Option<HistorySettings>,
}

impl From<QueueSettings> for v1::QueueSettings {
    fn from(json: QueueSettings) -> Self {
        Self {
            lease_timeout_ms: json.lease_timeout.map_or(0, Duration::ms),
            work_timeout_ms: json.work_timeout.map_or(0, Duration::ms),
            default_delay_ms: json.default_delay.map_or(0, Duration::ms),
            message_ttl_ms: json.message_ttl.map_or(0, Duration::ms),
            idle_ttl_ms: json.idle_ttl.map_or(0, Duration::ms),
            dedupe_window_ms: json.dedupe_window.map_or(0, Duration::ms),
            aging_ms: json.aging.map_or(0, Duration::ms),
            attempts_max: json.attempts_max.unwrap_or_default(),
            backoff: json.backoff.map(Into::into),
            dead_letter: json.dead_letter.map(Into::into),
            dead_letter_strategy: json.dead_letter_strategy.map_or(0, DeadLetterStrategy::to_proto),
            messages_max: json.messages_max.unwrap_or_default(),
            bytes_max: json.bytes_max.unwrap_or_default(),
            ready_bytes_max: json.ready_bytes_max.unwrap_or_default(),
            limits_ready: json.limits_ready.unwrap_or_default(),
            overflow: json.overflow.map_or(0, Overflow::to_proto),
            rate_limit: json.rate_limit.map(Into::into),
            concurrency_max: json.concurrency_max.unwrap_or_default(),
            group_rate_limit: json.group_rate_limit.map(Into::into),
            group_concurrency_max: json.group_concurrency_max.unwrap_or_default(),
            round_robin: json.round_robin.unwrap_or_default(),
            paused: json.paused.unwrap_or_default(),
            priority_max: json.priority_max,
            single_active_consumer: json.single_active_consumer.unwrap_or_default(),
            auto_delete: json.auto_delete.unwrap_or_default(),
            idle_discards: json.idle_discards.unwrap_or_default(),
            history: json.history.map(Into::into),
            failed: json.failed.map(Into::into),
            amqp: None,
        }
    }
}

impl From<v1::QueueSettings> for QueueSettings {
    fn from(proto: v1::QueueSettings) -> Self {
        Self {
            lease_timeout: Duration::nonzero(proto.lease_timeout_ms),
            work_timeout: Duration::nonzero(proto.work_timeout_ms),
            default_delay: Duration::nonzero(proto.default_delay_ms),
            message_ttl: Duration::nonzero(proto.message_ttl_ms),
            idle_ttl: Duration::nonzero(proto.idle_ttl_ms),
            dedupe_window: Duration::nonzero(proto.dedupe_window_ms),
            aging: Duration::nonzero(proto.aging_ms),
            attempts_max: present(proto.attempts_max),
            backoff: proto.backoff.map(Into::into),
            dead_letter: proto.dead_letter.map(Into::into),
            dead_letter_strategy: DeadLetterStrategy::from_proto(proto.dead_letter_strategy),
            messages_max: present(proto.messages_max),
            bytes_max: present(proto.bytes_max),
            ready_bytes_max: present(proto.ready_bytes_max),
            limits_ready: Some(proto.limits_ready),
            overflow: Overflow::from_proto(proto.overflow),
            rate_limit: proto.rate_limit.map(Into::into),
            concurrency_max: present(proto.concurrency_max),
            group_rate_limit: proto.group_rate_limit.map(Into::into),
            group_concurrency_max: present(proto.group_concurrency_max),
            round_robin: Some(proto.round_robin),
            paused: Some(proto.paused),
            priority_max: proto.priority_max,
            single_active_consumer: Some(proto.single_active_consumer),
            auto_delete: Some(proto.auto_delete),
            idle_discards: Some(proto.idle_discards),
            history: proto.history.map(Into::into),
            failed: proto.failed.map(Into::into),
        }
    }
}

/// The delay before a failed message is retried.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Backoff {
    kind: Option<BackoffKind>,
    /// The delay before the first retry.
    base: Duration,
    /// The maximum delay.
    cap: Option<Duration>,
    /// The maximum percentage by which a delay is randomly shortened.
    jitter_percent: Option<u32>,
}

impl From<Backoff> for v1::Backoff {
    fn from(json: Backoff) -> Self {
        Self {
            kind: json.kind.map_or(0, BackoffKind::to_proto),
            base_ms: json.base.ms(),
            cap_ms: json.cap.map_or(0, Duration::ms),
            jitter_percent: json.jitter_percent.unwrap_or_default(),
        }
    }
}

impl From<v1::Backoff> for Backoff {
    fn from(proto: v1::Backoff) -> Self {
        Self {
            kind: BackoffKind::from_proto(proto.kind),
            base: Duration(proto.base_ms),
            cap: Duration::nonzero(proto.cap_ms),
            jitter_percent: present(proto.jitter_percent),
        }
    }
}

/// The destination of dead letters. Without one, `failed` applies, and expired or evicted messages are dropped.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeadLetter {
    /// If null, `routing_key` names a queue.
    exchange: Option<String>,
    /// Defaults to the message's original routing key.
    routing_key: Option<String>,
}

impl From<DeadLetter> for v1::DeadLetter {
    fn from(json: DeadLetter) -> Self {
        Self { exchange: json.exchange.unwrap_or_default(), routing_key: json.routing_key }
    }
}

impl From<v1::DeadLetter> for DeadLetter {
    fn from(proto: v1::DeadLetter) -> Self {
        Self { exchange: present(proto.exchange), routing_key: proto.routing_key }
    }
}

/// The handling of messages that are rejected or run out of attempts. Cannot be combined with `dead_letter`. By
/// default, they are kept as failed, unless the queue was declared over AMQP.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FailedSettings {
    /// If true, the messages are dropped instead of kept.
    discard: Option<bool>,
    /// How long a failed message is kept. Defaults to 7 days.
    retention: Option<Duration>,
    /// The total size above which the oldest failed messages are dropped. Defaults to 256 MiB.
    bytes_max: Option<u64>,
}

impl From<FailedSettings> for v1::FailedSettings {
    fn from(json: FailedSettings) -> Self {
        Self {
            discard: json.discard.unwrap_or_default(),
            retention_ms: json.retention.map_or(0, Duration::ms),
            bytes_max: json.bytes_max.unwrap_or_default(),
        }
    }
}

impl From<v1::FailedSettings> for FailedSettings {
    fn from(proto: v1::FailedSettings) -> Self {
        Self {
            discard: Some(proto.discard),
            retention: Duration::nonzero(proto.retention_ms),
            bytes_max: present(proto.bytes_max),
        }
    }
}

/// A limit of `count` deliveries per `interval`.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RateLimit {
    count: u32,
    interval: Duration,
    /// The number of messages that can be delivered at once after an idle period. Defaults to 1.
    burst: Option<u32>,
}

impl From<RateLimit> for v1::RateLimit {
    fn from(json: RateLimit) -> Self {
        Self { count: json.count, interval_ms: json.interval.ms(), burst: json.burst.unwrap_or_default() }
    }
}

impl From<v1::RateLimit> for RateLimit {
    fn from(proto: v1::RateLimit) -> Self {
        Self { count: proto.count, interval: Duration(proto.interval_ms), burst: present(proto.burst) }
    }
}

/// The retention of message history.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HistorySettings {
    disabled: Option<bool>,
    /// Defaults to 7 days.
    retention: Option<Duration>,
    /// Defaults to 16 MiB.
    bytes_max: Option<u64>,
    /// If true, all events of messages without an ID are recorded too.
    all_messages: Option<bool>,
}

impl From<HistorySettings> for v1::HistorySettings {
    fn from(json: HistorySettings) -> Self {
        Self {
            disabled: json.disabled.unwrap_or_default(),
            retention_ms: json.retention.map_or(0, Duration::ms),
            bytes_max: json.bytes_max.unwrap_or_default(),
            all_messages: json.all_messages.unwrap_or_default(),
        }
    }
}

impl From<v1::HistorySettings> for HistorySettings {
    fn from(proto: v1::HistorySettings) -> Self {
        Self {
            disabled: Some(proto.disabled),
            retention: Duration::nonzero(proto.retention_ms),
            bytes_max: present(proto.bytes_max),
            all_messages: Some(proto.all_messages),
        }
    }
}
