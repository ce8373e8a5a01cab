//! Queue settings, rate limits and redelivery backoff.

use std::time::Duration;

use dwell_proto::v1;

use crate::types::message::milliseconds;

/// Settings for declaring or updating a queue.
///
/// When declaring a queue, unset values take the server's defaults. When updating a queue, they are left unchanged. The
/// server validates the settings and reports any limit that is exceeded.
///
/// # Examples
///
/// ```
/// # use std::time::Duration;
/// # use dwell_client::{Backoff, QueueSettings};
/// let settings = QueueSettings::default()
///     .attempts_max(5)
///     .backoff(Backoff::exponential(Duration::from_secs(1)).cap(Duration::from_secs(60)))
///     .dead_letter_queue("failed");
/// ```
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QueueSettings {
    values: v1::QueueSettings,
    /// The names of the fields that were set. An update leaves all other fields unchanged.
    fields: Vec<&'static str>,
    pub(crate) declared_with: String,
}

impl QueueSettings {
    /// Sets how long a message from [`Client::receive`](crate::Client::receive) may stay unacknowledged before it is
    /// requeued. Must be between 100 ms and 24 hours, and defaults to 30 seconds.
    ///
    /// This timeout does not apply to streaming consumers. Their leases last as long as the stream is open, unless
    /// [`QueueSettings::work_timeout`] is set.
    pub fn lease_timeout(self, timeout: Duration) -> QueueSettings {
        self.set("lease_timeout_ms", |values| values.lease_timeout_ms = milliseconds(timeout))
    }

    /// Sets the maximum number of delivery attempts, including the first, before a message is dead-lettered or kept as
    /// [failed](QueueSettings::failed).
    ///
    /// The default, 0, means unlimited. A graceful requeue does not count as an attempt.
    pub fn attempts_max(self, attempts: u32) -> QueueSettings {
        self.set("attempts_max", |values| values.attempts_max = attempts)
    }

    /// Sets the default delay, which applies to messages that do not specify their own delay or due time. Defaults to
    /// zero.
    pub fn default_delay(self, delay: Duration) -> QueueSettings {
        self.set("default_delay_ms", |values| values.default_delay_ms = milliseconds(delay))
    }

    /// Sets how long a message may remain in the ready state before it expires. A shorter per-message TTL takes
    /// precedence. Defaults to zero, which means no limit.
    pub fn message_ttl(self, ttl: Duration) -> QueueSettings {
        self.set("message_ttl_ms", |values| values.message_ttl_ms = milliseconds(ttl))
    }

    /// Sets how long the queue may be idle before it is deleted. The default, zero, means no limit.
    ///
    /// A queue is idle while it is empty, has no consumers, and is not used by any declare, publish or receive call.
    pub fn idle_ttl(self, ttl: Duration) -> QueueSettings {
        self.set("idle_ttl_ms", |values| values.idle_ttl_ms = milliseconds(ttl))
    }

    /// Sets the maximum total number of messages in all states. The default, 0, means unlimited.
    pub fn messages_max(self, messages: u64) -> QueueSettings {
        self.set("messages_max", |values| values.messages_max = messages)
    }

    /// Sets the maximum total body size of messages in all states. The default, 0, means unlimited.
    pub fn bytes_max(self, bytes: u64) -> QueueSettings {
        self.set("bytes_max", |values| values.bytes_max = bytes)
    }

    /// Sets the behavior when the queue is full. By default, new messages are rejected.
    pub fn overflow(self, overflow: v1::Overflow) -> QueueSettings {
        self.set("overflow", |values| values.overflow = overflow.into())
    }

    /// Sends dead letters to `queue`.
    pub fn dead_letter_queue(self, queue: impl Into<String>) -> QueueSettings {
        self.dead_letter(v1::DeadLetter { exchange: String::new(), routing_key: Some(queue.into()) })
    }

    /// Sends dead letters to `exchange` with their original routing key.
    pub fn dead_letter_exchange(self, exchange: impl Into<String>) -> QueueSettings {
        self.dead_letter(v1::DeadLetter { exchange: exchange.into(), routing_key: None })
    }

    /// Sends dead letters to `exchange` with the given routing key.
    pub fn dead_letter_exchange_with_key(
        self,
        exchange: impl Into<String>,
        routing_key: impl Into<String>,
    ) -> QueueSettings {
        self.dead_letter(v1::DeadLetter { exchange: exchange.into(), routing_key: Some(routing_key.into()) })
    }

    /// Removes the dead-letter target, so that [`QueueSettings::failed`] applies.
    pub fn without_dead_letters(self) -> QueueSettings {
        self.set("dead_letter", |values| values.dead_letter = None)
    }

    /// Sets whether a dead letter that cannot be routed is retained in this queue until it can be (at least once) or
    /// dropped (at most once). Defaults to at least once, unless [`QueueSettings::amqp`] is set.
    pub fn dead_letter_strategy(self, strategy: v1::DeadLetterStrategy) -> QueueSettings {
        self.set("dead_letter_strategy", |values| values.dead_letter_strategy = strategy.into())
    }

    /// Sets the maximum message priority, which defaults to 255. Higher priorities are clamped to this value. This
    /// setting cannot be changed after the queue is created.
    pub fn priority_max(self, priority: u8) -> QueueSettings {
        self.set("priority_max", |values| values.priority_max = Some(priority.into()))
    }

    /// Sets how long a `dedupe_id` suppresses duplicates, up to 7 days. Defaults to 5 minutes.
    pub fn dedupe_window(self, window: Duration) -> QueueSettings {
        self.set("dedupe_window_ms", |values| values.dedupe_window_ms = milliseconds(window))
    }

    /// Sets whether the queue delivers to only one consumer at a time. The oldest consumer receives all messages until
    /// its session ends. This setting cannot be changed later.
    pub fn single_active_consumer(self, single: bool) -> QueueSettings {
        self.set("single_active_consumer", |values| values.single_active_consumer = single)
    }

    /// Pauses or resumes delivery.
    pub fn paused(self, paused: bool) -> QueueSettings {
        self.set("paused", |values| values.paused = paused)
    }

    /// Sets the backoff before a failed message is redelivered.
    pub fn backoff(self, backoff: Backoff) -> QueueSettings {
        self.set("backoff", |values| values.backoff = Some(backoff.0))
    }

    /// Disables backoff, so that a failed message is immediately requeued at its original position. This is the
    /// default.
    pub fn without_backoff(self) -> QueueSettings {
        self.set("backoff", |values| values.backoff = None)
    }

    /// Sets the aging interval. One priority level is worth this much waiting, also within a group.
    ///
    /// The interval must be at least 100 ms. The default, zero, disables aging.
    pub fn aging(self, aging: Duration) -> QueueSettings {
        self.set("aging_ms", |values| values.aging_ms = milliseconds(aging))
    }

    /// Sets how long a consumer may hold a message before the message is requeued. The valid range is 100 ms to 24
    /// hours.
    ///
    /// The timeout starts at delivery. A [`Consumer`](crate::Consumer) therefore does not prefetch from such a queue.
    /// If the timeout is zero (the default), leases last as long as the consumer's stream.
    pub fn work_timeout(self, timeout: Duration) -> QueueSettings {
        self.set("work_timeout_ms", |values| values.work_timeout_ms = milliseconds(timeout))
    }

    /// Limits the rate of deliveries, including retries, across all consumers.
    pub fn rate_limit(self, limit: RateLimit) -> QueueSettings {
        self.set("rate_limit", |values| values.rate_limit = Some(limit.0))
    }

    /// Removes the queue's rate limit. This is the default.
    pub fn without_rate_limit(self) -> QueueSettings {
        self.set("rate_limit", |values| values.rate_limit = None)
    }

    /// Sets how many messages may be leased at a time across all consumers, up to 1,000,000. The default, 0, means
    /// unlimited.
    pub fn concurrency_max(self, messages: u32) -> QueueSettings {
        self.set("concurrency_max", |values| values.concurrency_max = messages)
    }

    /// Limits the rate of deliveries for each [group](crate::PublishMessage::group). A group at its limit does not
    /// block other groups.
    pub fn group_rate_limit(self, limit: RateLimit) -> QueueSettings {
        self.set("group_rate_limit", |values| values.group_rate_limit = Some(limit.0))
    }

    /// Removes the per-group rate limit. This is the default.
    pub fn without_group_rate_limit(self) -> QueueSettings {
        self.set("group_rate_limit", |values| values.group_rate_limit = None)
    }

    /// Sets how many messages of each group may be leased at a time, up to 1,000,000. With 0 (the default) or 1, a
    /// group is delivered in order, one message at a time.
    pub fn group_concurrency_max(self, messages: u32) -> QueueSettings {
        self.set("group_concurrency_max", |values| values.group_concurrency_max = messages)
    }

    /// Sets whether groups of the same priority take turns. By default, the oldest message is delivered first.
    pub fn round_robin(self, round_robin: bool) -> QueueSettings {
        self.set("round_robin", |values| values.round_robin = round_robin)
    }

    /// Sets the handling of messages that are rejected or run out of attempts. With `None`, the default, they are kept
    /// for a [retry](crate::Client::retry) for 7 days, up to 256 MiB. Cannot be combined with a dead-letter target.
    pub fn failed(self, failed: impl Into<Option<v1::FailedSettings>>) -> QueueSettings {
        self.set("failed", |values| values.failed = failed.into())
    }

    /// Replaces all settings of the queue's [history](crate::Client::history). By default, the events of messages that
    /// have an ID are kept for 7 days, up to 16 MiB.
    pub fn history(self, history: v1::HistorySettings) -> QueueSettings {
        self.set("history", |values| values.history = Some(history))
    }

    /// Sets whether the queue is deleted, along with its messages, when its last consumer leaves. A queue that has
    /// never had a consumer is not deleted.
    pub fn auto_delete(self, auto_delete: bool) -> QueueSettings {
        self.set("auto_delete", |values| values.auto_delete = auto_delete)
    }

    /// Sets whether the queue is deleted after [`QueueSettings::idle_ttl`] even if it is not empty or is still
    /// receiving messages.
    pub fn idle_discards(self, discards: bool) -> QueueSettings {
        self.set("idle_discards", |values| values.idle_discards = discards)
    }

    /// Sets whether [`QueueSettings::messages_max`] counts only ready messages, excluding scheduled and leased ones.
    pub fn limits_ready(self, ready: bool) -> QueueSettings {
        self.set("limits_ready", |values| values.limits_ready = ready)
    }

    /// Sets the maximum total body size of ready messages. The default, 0, means unlimited.
    pub fn ready_bytes_max(self, bytes: u64) -> QueueSettings {
        self.set("ready_bytes_max", |values| values.ready_bytes_max = bytes)
    }

    /// Makes the queue follow RabbitMQ's semantics, like a queue that was declared over AMQP. This setting cannot be
    /// updated.
    pub fn amqp(self, amqp: v1::AmqpSettings) -> QueueSettings {
        self.set("amqp", |values| values.amqp = Some(amqp))
    }

    /// Attaches up to 255 bytes of opaque data to the declaration. Other protocols, such as AMQP, use this to record
    /// declaration arguments that have no equivalent Dwell setting.
    ///
    /// Once this value is set, redeclaring the queue with a different value fails. The value is ignored when a queue is
    /// updated.
    pub fn declared_with(mut self, declared_with: impl Into<String>) -> QueueSettings {
        self.declared_with = declared_with.into();
        self
    }

    /// Returns the current values. Unset fields are zero or empty.
    pub fn values(&self) -> &v1::QueueSettings {
        &self.values
    }

    /// Returns `true` if no settings have been specified.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Returns the settings as a protobuf message, along with the names of the fields that were set.
    pub(crate) fn into_proto(self) -> (v1::QueueSettings, Vec<String>) {
        (self.values, self.fields.into_iter().map(str::to_owned).collect())
    }

    fn dead_letter(self, dead_letter: v1::DeadLetter) -> QueueSettings {
        self.set("dead_letter", |values| values.dead_letter = Some(dead_letter))
    }

    fn set(mut self, field: &'static str, change: impl FnOnce(&mut v1::QueueSettings)) -> QueueSettings {
        change(&mut self.values);
        if !self.fields.contains(&field) {
            self.fields.push(field);
        }
        self
    }
}

/// A token bucket that allows at most `count + burst - 1` deliveries in any window of one interval.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RateLimit(v1::RateLimit);

impl RateLimit {
    /// Creates a limit of `count` (1 to 1,000,000) evenly spaced deliveries per `interval` (100 ms to 31 days).
    pub fn new(count: u32, interval: Duration) -> RateLimit {
        RateLimit(v1::RateLimit { count, interval_ms: milliseconds(interval), burst: 1 })
    }

    /// Sets how many messages may be delivered at once after an idle period, up to 1,000,000. Defaults to 1.
    pub fn burst(mut self, burst: u32) -> RateLimit {
        self.0.burst = burst;
        self
    }
}

impl From<v1::RateLimit> for RateLimit {
    fn from(limit: v1::RateLimit) -> RateLimit {
        RateLimit(limit)
    }
}

/// A policy for the delay before a failed message is redelivered.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Backoff(v1::Backoff);

impl Backoff {
    /// Creates a backoff with a constant delay of `base`, which must be between 1 ms and 10 years.
    pub fn fixed(base: Duration) -> Backoff {
        Backoff::new(v1::BackoffKind::Fixed, base)
    }

    /// Creates a backoff that waits `base`, `2 * base`, `3 * base`, and so on.
    pub fn linear(base: Duration) -> Backoff {
        Backoff::new(v1::BackoffKind::Linear, base)
    }

    /// Creates a backoff that waits `base`, `2 * base`, `4 * base`, and so on.
    pub fn exponential(base: Duration) -> Backoff {
        Backoff::new(v1::BackoffKind::Exponential, base)
    }

    /// Sets the maximum delay. Defaults to 10 years.
    pub fn cap(mut self, cap: Duration) -> Backoff {
        self.0.cap_ms = milliseconds(cap);
        self
    }

    /// Shortens each delay by a random amount of up to this percentage (0 to 100).
    pub fn jitter_percent(mut self, percent: u32) -> Backoff {
        self.0.jitter_percent = percent;
        self
    }

    fn new(kind: v1::BackoffKind, base: Duration) -> Backoff {
        Backoff(v1::Backoff { kind: kind.into(), base_ms: milliseconds(base), ..v1::Backoff::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_lists_each_set_field_once() {
        let settings = QueueSettings::default().paused(true).attempts_max(3).paused(false);
        let (values, fields) = settings.into_proto();
        assert_eq!(fields, ["paused", "attempts_max"]);
        assert_eq!((values.paused, values.attempts_max), (false, 3));
    }

    #[test]
    fn an_update_names_cleared_settings() {
        let settings = QueueSettings::default().without_backoff().without_dead_letters();
        let (values, fields) = settings.into_proto();
        assert_eq!(values, v1::QueueSettings::default());
        assert_eq!(fields, ["backoff", "dead_letter"]);
    }
}
