//! The settings of a queue.

use super::amqp::{AmqpOverflow, AmqpSettings, QueueType};
use super::push::PushSettings;
use super::setting_text::{choice, duration, limit, or_none, plain, size, time};
use crate::limits::{
    DEDUPE_WINDOW_MS_DEFAULT, FAILED_BYTES_DEFAULT, FAILED_RETENTION_MS_DEFAULT, HISTORY_BYTES_DEFAULT,
    HISTORY_RETENTION_MS_DEFAULT, HORIZON_MS, STALLED_AFTER_MS_DEFAULT,
};

/// A queue's settings, with defaults filled in by the server. A value of 0 or `None` disables a setting.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QueueSettings {
    /// The maximum time that a delivered message may remain unacknowledged.
    #[prost(uint64, tag = "1")]
    pub lease_timeout_ms: u64,
    /// The maximum number of delivery attempts of a message, including the first. 0 means unlimited.
    #[prost(uint32, tag = "2")]
    pub attempts_max: u32,
    /// The default delay, used for messages that specify neither a delay nor a delivery time.
    #[prost(uint64, tag = "3")]
    pub default_delay_ms: u64,
    /// The maximum time to live of a message, measured from when it becomes ready. A shorter per-message TTL takes
    /// precedence.
    #[prost(uint64, tag = "4")]
    pub message_ttl_ms: u64,
    /// How long the queue can remain unused before it is deleted.
    #[prost(uint64, tag = "5")]
    pub idle_ttl_ms: u64,
    /// The maximum number of messages in the queue, regardless of their state. See also `limits_ready`.
    #[prost(uint64, tag = "6")]
    pub messages_max: u64,
    /// The maximum total size of bodies, headers and failure details, in bytes. Every state counts toward this
    /// limit.
    #[prost(uint64, tag = "7")]
    pub bytes_max: u64,
    /// The policy that applies when the queue is full.
    #[prost(enumeration = "Overflow", tag = "8")]
    pub overflow: i32,
    /// The dead-letter target. Without one, see `failed`.
    #[prost(message, optional, tag = "9")]
    pub dead_letter: Option<DeadLetter>,
    /// The maximum message priority. Higher priorities are clamped to this value. Defaults to 255.
    #[prost(uint32, optional, tag = "10")]
    pub priority_max: Option<u32>,
    /// The length of the deduplication window. A message that repeats a `dedupe_id` within this window is treated as a
    /// duplicate.
    #[prost(uint64, tag = "11")]
    pub dedupe_window_ms: u64,
    /// Whether messages are delivered to only one consumer at a time. That consumer stays active until its session
    /// closes.
    #[prost(bool, tag = "12")]
    pub single_active_consumer: bool,
    /// Whether delivery is paused.
    #[prost(bool, tag = "13")]
    pub paused: bool,
    /// The backoff policy for requeued messages. If `None`, messages immediately return to their previous positions in
    /// the queue.
    #[prost(message, optional, tag = "14")]
    pub backoff: Option<Backoff>,
    /// The priority aging interval. A ready message gains one priority level for each interval that it waits.
    #[prost(uint64, tag = "15")]
    pub aging_ms: u64,
    /// The maximum time that a message delivered on a consumer stream may remain unsettled. If 0, there is no limit
    /// while the stream is open.
    #[prost(uint64, tag = "16")]
    pub work_timeout_ms: u64,
    /// Whether to delete the queue and its messages when its last consumer unsubscribes.
    #[prost(bool, tag = "17")]
    pub auto_delete: bool,
    /// Whether to delete an idle queue even if it holds messages or is still receiving them.
    #[prost(bool, tag = "18")]
    pub idle_discards: bool,
    /// Whether `messages_max` counts only ready messages.
    #[prost(bool, tag = "19")]
    pub limits_ready: bool,
    /// The maximum total size of the bodies of ready messages, in bytes.
    #[prost(uint64, tag = "20")]
    pub ready_bytes_max: u64,
    /// Whether unroutable dead letters are retained or dropped.
    #[prost(enumeration = "DeadLetterStrategy", tag = "21")]
    pub dead_letter_strategy: i32,
    /// The AMQP options. If they are set, the queue follows RabbitMQ's semantics.
    #[prost(message, optional, tag = "22")]
    pub amqp: Option<AmqpSettings>,
    /// The maximum delivery rate, across all consumers.
    #[prost(message, optional, tag = "23")]
    pub rate_limit: Option<RateLimit>,
    /// The maximum number of leased messages, across all consumers.
    #[prost(uint32, tag = "24")]
    pub concurrency_max: u32,
    /// The maximum delivery rate of each group.
    #[prost(message, optional, tag = "25")]
    pub group_rate_limit: Option<RateLimit>,
    /// The maximum number of leased messages in each group. 0 means 1, which keeps each group in order.
    #[prost(uint32, tag = "26")]
    pub group_concurrency_max: u32,
    /// Whether a group moves to the back of the queue after each delivery.
    #[prost(bool, tag = "27")]
    pub round_robin: bool,
    /// The settings of the message history, or `None` for the defaults.
    #[prost(message, optional, tag = "28")]
    pub history: Option<HistorySettings>,
    /// The handling of failed messages. If `None`, an AMQP queue discards them, and any other queue keeps them.
    #[prost(message, optional, tag = "29")]
    pub failed: Option<FailedSettings>,
    /// The URL to which the leader posts ready messages, and the options of those requests.
    #[prost(message, optional, boxed, tag = "30")]
    pub push: Option<Box<PushSettings>>,
    /// The time within which a due message must succeed, or 0 for the default. It affects only the queue's status.
    #[prost(uint64, tag = "31")]
    pub stalled_after_ms: u64,
    /// The calendar outside whose hours nothing is delivered, or empty if the queue is always open.
    #[prost(string, tag = "32")]
    pub calendar: String,
    /// The cluster time before which nothing is delivered. It is independent of `paused`, and stays set once it passes.
    #[prost(uint64, tag = "33")]
    pub paused_until_ms: u64,
}

impl QueueSettings {
    /// The settings that cannot change, because existing leases or the order of stored messages depend on them.
    pub const IMMUTABLE: [&str; 2] = ["priority_max", "single_active_consumer"];

    /// Checks the rules that involve several settings. They apply to a declaration and to the result of every update.
    ///
    /// # Errors
    /// Returns the first rule that the settings break.
    pub fn check_combination(&self) -> Result<(), InvalidCombination> {
        if self.failed.is_some() && self.dead_letter.is_some() {
            let problem =
                "cannot be combined with `dead_letter`, which receives the failed messages; remove one of them";
            return Err(InvalidCombination { field: "settings.failed", problem });
        }
        if self.push.is_some() && self.auto_delete {
            let problem = "cannot be combined with `auto_delete`, because a failover would delete the queue";
            return Err(InvalidCombination { field: "settings.push", problem });
        }
        Ok(())
    }

    /// Unsets `failed` if it equals the queue's default, so that the queue can be redeclared with either form.
    pub fn normalize_failed(&mut self) {
        let default = FailedSettings { discard: self.amqp.is_some(), ..FailedSettings::default() };
        self.failed = self.failed.filter(|failed| *failed != default);
    }

    /// Returns whether the queue has a length or size limit.
    pub(crate) fn has_limit(&self) -> bool {
        self.messages_max > 0 || self.bytes_max > 0 || self.ready_bytes_max > 0
    }

    /// Returns a key that sorts more urgent messages first. With aging, one priority level is worth `aging_ms` of
    /// waiting, so the order of two messages never changes.
    pub(crate) fn urgency(&self, priority: u32, due_at_ms: u64) -> i128 {
        match self.aging_ms {
            0 => -i128::from(priority),
            aging_ms => i128::from(due_at_ms) - i128::from(priority) * i128::from(aging_ms),
        }
    }

    /// Returns whether the queue as a whole has a rate or concurrency limit.
    #[inline]
    pub(crate) fn throttles(&self) -> bool {
        self.rate_limit.is_some() || self.leases_max().is_some()
    }

    /// Returns the limit on the queue's leases. It includes the push concurrency, because a pusher finishes its
    /// requests while its successor is already running.
    #[inline]
    pub(crate) fn leases_max(&self) -> Option<u32> {
        let push = self.push.as_ref().map_or(0, |push| push.concurrency);
        match (self.concurrency_max, push) {
            (0, 0) => None,
            (0, max) | (max, 0) => Some(max),
            (own, push) => Some(own.min(push)),
        }
    }

    /// Returns whether a prefetched message would use up a work timeout or a limit before its processing starts.
    pub(crate) fn delivers_on_demand(&self) -> bool {
        self.work_timeout_ms > 0
            || self.rate_limit.is_some()
            || self.concurrency_max > 0
            || self.group_rate_limit.is_some()
            || self.group_concurrency_max > 1
    }

    /// Returns the time within which a due message must succeed, with the default filled in.
    pub(crate) fn effective_stalled_after_ms(&self) -> u64 {
        if self.stalled_after_ms == 0 { STALLED_AFTER_MS_DEFAULT } else { self.stalled_after_ms }
    }

    /// Returns whether a message that is rejected or out of attempts stays in the queue as failed.
    pub fn keeps_failed(&self) -> bool {
        self.dead_letter.is_none() && self.failed.map_or(self.amqp.is_none(), |failed| !failed.discard)
    }

    /// Returns whether unroutable dead letters stay in the queue.
    pub(crate) fn retains_dead_letters(&self) -> bool {
        match self.dead_letter_strategy() {
            DeadLetterStrategy::Unspecified => self.amqp.is_none(),
            strategy => strategy == DeadLetterStrategy::AtLeastOnce,
        }
    }

    /// Returns whether the queue tracks the size of its ready messages. An AMQP queue always does, because a policy may
    /// limit it later.
    pub(crate) fn tracks_ready_bytes(&self) -> bool {
        self.ready_bytes_max > 0 || self.amqp.is_some()
    }

    /// Returns whether the queue emulates a quorum queue.
    pub(crate) fn is_quorum(&self) -> bool {
        self.amqp.is_some_and(|amqp| amqp.queue_type() == QueueType::Quorum)
    }

    /// Returns whether the queue accepts every message and then drops from its front, like RabbitMQ's `drop-head`.
    pub(crate) fn trims_front(&self) -> bool {
        self.amqp.is_some() && self.has_limit() && self.overflow() != Overflow::Reject
    }

    /// Returns whether a message that the full queue rejects is also dead-lettered.
    pub(crate) fn dead_letters_rejected(&self) -> bool {
        self.amqp.is_some_and(|amqp| amqp.overflow() == AmqpOverflow::RejectPublishDlx) && self.dead_letter.is_some()
    }

    /// Returns the name of the first setting that conflicts with a redeclaration. The AMQP options are compared only
    /// if both sides have them, so that gRPC and AMQP clients can declare the same queue.
    pub fn conflict_with(&self, requested: &QueueSettings) -> Option<&'static str> {
        let is_explicit = requested.dead_letter_strategy() != DeadLetterStrategy::Unspecified;
        // An AMQP client's strategy does not conflict with a queue that was declared over gRPC without one.
        let is_unknown = requested.amqp.is_some() && self.amqp.is_none() && self.dead_letter_strategy == 0;
        if is_explicit && !is_unknown && requested.retains_dead_letters() != self.retains_dead_letters() {
            return Some("dead_letter_strategy");
        }
        let comparable = |settings: &QueueSettings| {
            settings.amqp.map(|amqp| (settings.is_quorum(), AmqpSettings { queue_type: 0, ..amqp }))
        };
        let differs = comparable(self).zip(comparable(requested)).is_some_and(|(one, other)| one != other);
        self.differences(requested)
            .into_iter()
            .find(|name| *name != "dead_letter_strategy")
            .or(differs.then_some("amqp"))
    }

    /// Copies one setting from `other`, and resets the AMQP option that refines it. Returns `false` if there is no
    /// setting with this name.
    pub(crate) fn copy_field(&mut self, other: &QueueSettings, name: &str) -> bool {
        match (name, &mut self.amqp) {
            ("message_ttl_ms", Some(amqp)) => amqp.zero_ttl = false,
            ("messages_max" | "ready_bytes_max", Some(amqp)) => amqp.zero_length = false,
            ("overflow", Some(amqp)) => amqp.set_overflow(match other.overflow() {
                Overflow::Reject => AmqpOverflow::RejectPublish,
                Overflow::DropHead | Overflow::DeadLetterHead => AmqpOverflow::DropHead,
            }),
            _ => {}
        }
        self.copy_by_name(other, name)
    }

    /// Returns the maximum number of redeliveries of a message, or `None` if there is no limit.
    pub(crate) fn returns_max(&self) -> Option<u32> {
        self.attempts_max.checked_sub(1)
    }
}

/// A setting that is valid alone, but not together with the queue's other settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct InvalidCombination {
    /// The path of the setting in a request.
    pub field: &'static str,
    /// The rule that the setting breaks, and the remedy.
    pub problem: &'static str,
}

/// A limit on the delivery rate. No window of `interval_ms` contains more than `count + burst - 1` deliveries.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RateLimit {
    /// The number of deliveries per interval. They are spaced evenly.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// The length of the interval.
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    /// The number of messages that can be delivered at once after a pause. 0 means 1.
    #[prost(uint32, tag = "3")]
    pub burst: u32,
}

/// The handling of messages that are rejected or run out of attempts in a queue without a dead-letter target.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct FailedSettings {
    /// Whether to drop such messages instead of keeping them. Messages that have already failed are unaffected.
    #[prost(bool, tag = "1")]
    pub discard: bool,
    /// The time after its failure at which a message is dropped, or 0 for the default.
    #[prost(uint64, tag = "2")]
    pub retention_ms: u64,
    /// The total size above which the oldest failed messages are dropped, or 0 for the default.
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
}

impl FailedSettings {
    /// Returns the retention period, with the default filled in.
    pub fn effective_retention_ms(&self) -> u64 {
        if self.retention_ms == 0 { FAILED_RETENTION_MS_DEFAULT } else { self.retention_ms }
    }

    /// Returns the size limit, with the default filled in.
    pub fn effective_bytes_max(&self) -> u64 {
        if self.bytes_max == 0 { FAILED_BYTES_DEFAULT } else { self.bytes_max }
    }
}

/// The scope and retention of a queue's message history.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct HistorySettings {
    /// Whether to record nothing and delete the existing history.
    #[prost(bool, tag = "1")]
    pub disabled: bool,
    /// The age at which events are deleted, or 0 for the default.
    #[prost(uint64, tag = "2")]
    pub retention_ms: u64,
    /// The size above which the oldest events are deleted, or 0 for the default.
    #[prost(uint64, tag = "3")]
    pub bytes_max: u64,
    /// Whether to record every event of messages that have no ID, even before their first failed attempt.
    #[prost(bool, tag = "4")]
    pub all_messages: bool,
}

impl HistorySettings {
    pub(crate) fn effective_retention_ms(&self) -> u64 {
        if self.retention_ms == 0 { HISTORY_RETENTION_MS_DEFAULT } else { self.retention_ms }
    }

    pub(crate) fn effective_bytes_max(&self) -> u64 {
        match self.bytes_max {
            _ if self.disabled => 0,
            0 => HISTORY_BYTES_DEFAULT,
            bytes => bytes,
        }
    }
}

/// The policy that applies when a message arrives at a full queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Overflow {
    /// Rejects the new message.
    Reject = 0,
    /// Drops the first ready message at the lowest priority level.
    DropHead = 1,
    /// Dead-letters the first ready message among those with the lowest priority.
    DeadLetterHead = 2,
}

/// The handling of dead letters that match no queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum DeadLetterStrategy {
    /// `AtMostOnce` for a queue that was declared over AMQP, and `AtLeastOnce` for any other queue.
    Unspecified = 0,
    /// Retains the dead letter in its source queue until it can be routed.
    AtLeastOnce = 1,
    /// Drops the dead letter.
    AtMostOnce = 2,
}

/// The destination of a queue's dead letters.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeadLetter {
    /// The dead-letter exchange, or empty for the default exchange.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// The routing key for dead letters, or `None` to keep each message's original key.
    #[prost(string, optional, tag = "2")]
    pub routing_key: Option<String>,
}

/// A retry policy that delays a requeued message based on its delivery count.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Backoff {
    /// The backoff strategy: fixed, linear or exponential.
    #[prost(enumeration = "BackoffKind", tag = "1")]
    pub kind: i32,
    /// The delay before the first retry.
    #[prost(uint64, tag = "2")]
    pub base_ms: u64,
    /// The maximum delay. 0 means ten years.
    #[prost(uint64, tag = "3")]
    pub cap_ms: u64,
    /// The maximum percentage by which each delay is randomly shortened.
    #[prost(uint32, tag = "4")]
    pub jitter_percent: u32,
}

/// The strategy that determines how the delay grows with each retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum BackoffKind {
    /// The delay is always `base_ms`.
    Fixed = 0,
    /// The delay increases by `base_ms` with each retry.
    Linear = 1,
    /// The delay starts at `base_ms` and doubles with each retry.
    Exponential = 2,
}

/// Implements access to the settings by field name. Each has a function that formats its value for messages.
macro_rules! settings_by_name {
    ($($field:ident: $format:expr,)*) => {
        impl QueueSettings {
            /// Returns the names of the settings that differ, except `amqp`.
            pub fn differences(&self, other: &QueueSettings) -> Vec<&'static str> {
                // This pattern does not compile if a setting is missing from the list.
                let QueueSettings { $($field,)* amqp: _ } = self;
                [$((*$field != other.$field).then_some(stringify!($field))),*].into_iter().flatten().collect()
            }

            /// Returns the value of a setting in human-readable form, or an empty string for an unknown name.
            pub fn text_of(&self, name: &str) -> String {
                fn apply<T: Clone>(value: &T, format: impl Fn(T) -> String) -> String {
                    format(value.clone())
                }
                match name {
                    $(stringify!($field) => apply(&self.$field, $format),)*
                    "amqp" => or_none(self.amqp.map(|amqp| format!("{amqp:?}"))),
                    _ => String::new(),
                }
            }

            /// Copies one setting from `other`. Returns `false` if there is no setting with this name.
            fn copy_by_name(&mut self, other: &QueueSettings, name: &str) -> bool {
                match name {
                    $(stringify!($field) => self.$field.clone_from(&other.$field),)*
                    _ => return false,
                }
                true
            }
        }
    };
}

fn dead_letter_text(to: DeadLetter) -> String {
    match to.routing_key {
        Some(queue) if to.exchange.is_empty() => format!("queue {queue:?}"),
        Some(key) => format!("exchange {:?} with routing key {key:?}", to.exchange),
        None => format!("exchange {:?}", to.exchange),
    }
}

fn backoff_text(backoff: Backoff) -> String {
    let Backoff { kind, base_ms, cap_ms, jitter_percent } = backoff;
    let cap = if (1..HORIZON_MS).contains(&cap_ms) { format!(" to {}", duration(cap_ms)) } else { String::new() };
    format!("{} from {}{cap} with {jitter_percent}% jitter", choice::<BackoffKind>(kind), duration(base_ms))
}

fn rate_text(limit: Option<RateLimit>) -> String {
    or_none(limit.map(|it| format!("{}/{} with burst {}", it.count, duration(it.interval_ms), it.burst)))
}

fn history_text(history: HistorySettings) -> String {
    if history.disabled {
        return "disabled".to_owned();
    }
    let scope = if history.all_messages { "all messages" } else { "messages with an ID" };
    format!("{scope} for {} up to {}", duration(history.effective_retention_ms()), size(history.effective_bytes_max()))
}

fn failed_text(failed: FailedSettings) -> String {
    let action = if failed.discard { "discard" } else { "keep" };
    format!("{action} ({}, {})", duration(failed.effective_retention_ms()), size(failed.effective_bytes_max()))
}

settings_by_name! {
    lease_timeout_ms: duration,
    attempts_max: limit,
    default_delay_ms: duration,
    message_ttl_ms: duration,
    idle_ttl_ms: duration,
    messages_max: limit,
    bytes_max: size,
    overflow: choice::<Overflow>,
    dead_letter: |to| or_none(to.map(dead_letter_text)),
    priority_max: |max| plain(max.unwrap_or(u8::MAX.into())),
    dedupe_window_ms: |ms| duration(if ms == 0 { DEDUPE_WINDOW_MS_DEFAULT } else { ms }),
    single_active_consumer: plain,
    paused: plain,
    backoff: |backoff| or_none(backoff.map(backoff_text)),
    aging_ms: duration,
    work_timeout_ms: duration,
    auto_delete: plain,
    idle_discards: plain,
    limits_ready: plain,
    ready_bytes_max: size,
    dead_letter_strategy: choice::<DeadLetterStrategy>,
    rate_limit: rate_text,
    concurrency_max: limit,
    group_rate_limit: rate_text,
    group_concurrency_max: |max| plain(max.max(1)),
    round_robin: plain,
    history: |history| history_text(history.unwrap_or_default()),
    failed: |failed| failed.map_or("default".to_owned(), failed_text),
    push: |push| or_none(push.as_deref().map(PushSettings::text)),
    stalled_after_ms: |ms| duration(if ms == 0 { STALLED_AFTER_MS_DEFAULT } else { ms }),
    calendar: |name: String| or_none((!name.is_empty()).then(|| format!("{name:?}"))),
    paused_until_ms: time,
}
