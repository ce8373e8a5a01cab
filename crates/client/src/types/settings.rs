//! Queue settings, rate limits and redelivery backoff.

use std::time::{Duration, SystemTime as Timestamp};

use dwell_proto::v1;

use crate::types::message::{milliseconds, since_epoch_ms};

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
    pub(crate) version: u32,
}

/// A value that can be stored in a protobuf field of type `P`.
trait IntoField<P> {
    fn into_field(self) -> P;
}

impl<P> IntoField<P> for P {
    fn into_field(self) -> P {
        self
    }
}

impl<P> IntoField<Option<P>> for P {
    fn into_field(self) -> Option<P> {
        Some(self)
    }
}

impl IntoField<i64> for Duration {
    fn into_field(self) -> i64 {
        milliseconds(self)
    }
}

impl IntoField<i64> for Timestamp {
    fn into_field(self) -> i64 {
        since_epoch_ms(self)
    }
}

macro_rules! enums {
    ($($_doc:tt $name:ident;)*) => {$(
        pub use dwell_proto::v1::$name;

        impl IntoField<i32> for $name {
            fn into_field(self) -> i32 {
                self.into()
            }
        }
    )*};
}
dwell_proto::settings_enums!(enums);

macro_rules! setters {
    ($($doc:tt $_flag:tt $name:ident = $field:ident: $type:ty;)*) => {$(
        #[doc = $doc]
        pub fn $name(self, $name: $type) -> QueueSettings {
            self.set(stringify!($field), |values| values.$field = $name.into_field())
        }
    )*};
}

impl QueueSettings {
    dwell_proto::settings_scalars!(setters);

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
    pub fn without_dead_letter(self) -> QueueSettings {
        self.set("dead_letter", |values| values.dead_letter = None)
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

    /// Limits the rate of deliveries, including retries, across all consumers.
    pub fn rate_limit(self, limit: RateLimit) -> QueueSettings {
        self.set("rate_limit", |values| values.rate_limit = Some(limit.0))
    }

    /// Removes the queue's rate limit. This is the default.
    pub fn without_rate_limit(self) -> QueueSettings {
        self.set("rate_limit", |values| values.rate_limit = None)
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

    /// Makes the cluster post each ready message to a URL. Replaces all push settings, except that an empty `secret`
    /// keeps the queue's. A queue without one gets a [generated secret](crate::Declared::push_secret). Requires read
    /// permission on the queue.
    pub fn push(self, push: v1::PushSettings) -> QueueSettings {
        self.set("push", |values| values.push = Some(push))
    }

    /// Stops pushing, and deletes the signing secrets. This is the default.
    pub fn without_push(self) -> QueueSettings {
        self.set("push", |values| values.push = None)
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

    /// Sets the version of the declaration, which defaults to 0. Increase it whenever you change a setting. See
    /// [`Client::declare_queue`](crate::Client::declare_queue). The value is ignored when a queue is updated.
    pub fn version(mut self, version: u32) -> QueueSettings {
        self.version = version;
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

/// Converts a complete set of values. An update with the result replaces every setting.
impl From<v1::QueueSettings> for QueueSettings {
    fn from(values: v1::QueueSettings) -> QueueSettings {
        QueueSettings { values, fields: dwell_proto::settings::FIELDS.to_vec(), ..QueueSettings::default() }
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
        let settings = QueueSettings::default().without_backoff().without_dead_letter();
        let (values, fields) = settings.into_proto();
        assert_eq!(values, v1::QueueSettings::default());
        assert_eq!(fields, ["backoff", "dead_letter"]);
    }
}
