//! A builder for outgoing messages.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;
use prost::Message as _;

/// A message to publish, with its routing and timing options.
///
/// The server validates the message. If a limit is exceeded, the error identifies the limit.
#[derive(Debug, Clone, PartialEq)]
pub struct PublishMessage {
    message: v1::Message,
    timing: v1::Timing,
    /// The remaining request fields, with `message` and `timing` unset.
    metadata: v1::PublishMessage,
}

impl PublishMessage {
    /// Creates a message with the given routing key and body.
    ///
    /// Unless [`PublishMessage::exchange`] is set, the routing key is the name of the destination queue. By default,
    /// the queue's settings determine the delay and expiry.
    pub fn new(routing_key: impl Into<String>, body: impl Into<Bytes>) -> PublishMessage {
        let message = v1::Message { body: body.into(), ..v1::Message::default() };
        let metadata = v1::PublishMessage { routing_key: routing_key.into(), ..v1::PublishMessage::default() };
        PublishMessage { message, timing: v1::Timing::default(), metadata }
    }

    /// Creates a message from its protobuf representation and a routing key.
    pub fn from_proto(message: v1::Message, routing_key: impl Into<String>) -> PublishMessage {
        PublishMessage { message, ..PublishMessage::new(routing_key, Bytes::new()) }
    }

    /// Sets the exchange that routes the message. By default, the message goes to the queue named by the routing key.
    pub fn exchange(mut self, exchange: impl Into<String>) -> PublishMessage {
        self.metadata.exchange = exchange.into();
        self
    }

    /// Sets up to 64 additional routing keys. A queue that matches several keys receives one copy.
    pub fn additional_routing_keys(mut self, keys: impl IntoIterator<Item = impl Into<String>>) -> PublishMessage {
        self.metadata.additional_routing_keys = keys.into_iter().map(Into::into).collect();
        self
    }

    /// Sends the message only to `queue`, bypassing routing.
    ///
    /// The exchange and routing key are still reported to consumers and used for dead-lettering.
    pub fn target_queue(mut self, queue: impl Into<String>) -> PublishMessage {
        self.metadata.queue = queue.into();
        self
    }

    /// Names the client (`ip:port`) for which a gateway sends this message through a shared publisher, for the audit log.
    pub fn client_address(mut self, address: impl Into<String>) -> PublishMessage {
        self.metadata.client_address = address.into();
        self
    }

    /// Makes the whole request fail with [`Error::Unroutable`](crate::Error::Unroutable) if this message is not routed
    /// to any queue.
    ///
    /// By default, the other messages are stored and only this one is reported as unroutable.
    pub fn mandatory(mut self) -> PublishMessage {
        self.metadata.mandatory = true;
        self
    }

    /// Prevents a missing queue or exchange from failing the whole request. Instead, this message is reported as
    /// [`PublishOutcome::Unroutable`](crate::PublishOutcome::Unroutable). Overrides [`PublishMessage::mandatory`].
    pub fn independent(mut self) -> PublishMessage {
        self.metadata.independent = true;
        self
    }

    /// Sets the deduplication ID. A queue skips the message if it received the same ID within its deduplication window.
    pub fn dedupe_id(mut self, dedupe_id: impl Into<String>) -> PublishMessage {
        self.metadata.dedupe_id = dedupe_id.into();
        self
    }

    /// Sets the group, which is the key of the queue's per-group limits. By default, the messages in a group are
    /// delivered in order, one at a time.
    pub fn group(mut self, group: impl Into<String>) -> PublishMessage {
        self.metadata.group = group.into();
        self
    }

    /// Delays delivery until `delay` after the publish is committed. Overrides any time set with
    /// [`PublishMessage::due_at`].
    ///
    /// The delay is rounded up to a millisecond, and is at most ten years. Zero makes the message ready immediately,
    /// overriding the queue's default delay.
    pub fn delay(self, delay: Duration) -> PublishMessage {
        self.delay_ms(milliseconds_rounded_up(delay))
    }

    /// Sets the delay in milliseconds. The client does not validate the value.
    pub fn delay_ms(mut self, delay_ms: i64) -> PublishMessage {
        self.timing.visible = Some(Visible::DelayMs(delay_ms));
        self.timing.from_x_delay = false;
        self
    }

    /// Schedules the message for `at`, which must be within ten years of now. Replaces [`PublishMessage::delay`].
    pub fn due_at(self, at: SystemTime) -> PublishMessage {
        self.due_at_ms(since_epoch_ms(at))
    }

    /// Schedules the message for `at_ms`, in milliseconds since the Unix epoch.
    pub fn due_at_ms(mut self, at_ms: i64) -> PublishMessage {
        self.timing.visible = Some(Visible::DueAtMs(at_ms));
        self
    }

    /// Lets a calendar compute the due time, which [`Published::due_at_ms`](crate::Published::due_at_ms) reports.
    ///
    /// The calendar starts from [`PublishMessage::delay`], [`PublishMessage::due_at`] or now. It then counts its working
    /// delay, if any, and moves to the first open instant. The queue's default delay does not apply. The option
    /// conflicts with [`PublishMessage::max_wait`].
    ///
    /// # Examples
    ///
    /// ```
    /// # use dwell_client::{CalendarTiming, PublishMessage};
    /// let message = PublishMessage::new("reminders", "order 7").calendar(CalendarTiming {
    ///     name: "office".into(),
    ///     time_zone: "Asia/Tokyo".into(),
    ///     working_days: 3,
    ///     ..Default::default()
    /// });
    /// ```
    pub fn calendar(mut self, calendar: v1::CalendarTiming) -> PublishMessage {
        self.metadata.calendar = Some(Box::new(calendar));
        self
    }

    /// Sets the time to live, from 1 ms to ten years. The message expires once it has waited this long in the ready
    /// state. It does not expire while it is leased.
    pub fn ttl(mut self, ttl: Duration) -> PublishMessage {
        self.timing.ttl_ms = Some(milliseconds(ttl));
        self
    }

    /// Sets the delay of an AMQP message's `x-delay` header, which applies only at delayed exchanges.
    pub fn x_delay_ms(mut self, delay_ms: i64) -> PublishMessage {
        self = self.delay_ms(delay_ms);
        self.timing.from_x_delay = true;
        self
    }

    /// Sets an AMQP TTL of 0. The message expires if its queue has no consumer, if no consumer has room for it within
    /// `grace`, or if it is requeued.
    pub fn zero_ttl(mut self, grace: Duration) -> PublishMessage {
        self.timing.zero_ttl = true;
        self.ttl(grace)
    }

    /// Sets the expiry time, which must be within ten years of now. A message does not expire while it is leased.
    pub fn expires_at(self, at: SystemTime) -> PublishMessage {
        self.expires_at_ms(since_epoch_ms(at))
    }

    /// Sets the expiry time in milliseconds since the Unix epoch.
    pub fn expires_at_ms(mut self, at_ms: i64) -> PublishMessage {
        self.timing.expires_at_ms = Some(at_ms);
        self
    }

    /// Sets the priority. Higher priorities are delivered first. Defaults to 0.
    pub fn priority(mut self, priority: u8) -> PublishMessage {
        self.message.priority = priority.into();
        self
    }

    /// Sets an application header, replacing any previous value.
    pub fn header(mut self, key: impl Into<String>, value: impl Into<String>) -> PublishMessage {
        self.message.headers.insert(key.into(), value.into());
        self
    }

    /// Sets a typed header. `kind` specifies the type, and `value` is given in text form.
    pub fn typed_header(
        mut self,
        key: impl Into<String>,
        kind: v1::HeaderType,
        value: impl Into<String>,
    ) -> PublishMessage {
        let key = key.into();
        self.message.header_types.insert(key.clone(), kind.into());
        self.header(key, value)
    }

    /// Sets the MIME type of the body.
    pub fn content_type(mut self, content_type: impl Into<String>) -> PublishMessage {
        self.message.content_type = content_type.into();
        self
    }

    /// Sets the correlation ID, which associates a reply with its request.
    pub fn correlation_id(mut self, correlation_id: impl Into<String>) -> PublishMessage {
        self.message.correlation_id = correlation_id.into();
        self
    }

    /// Sets the reply address, by convention a queue name.
    pub fn reply_to(mut self, reply_to: impl Into<String>) -> PublishMessage {
        self.message.reply_to = reply_to.into();
        self
    }

    /// Sets an application-defined ID that can be used to recall the message. It does not have to be unique.
    pub fn message_id(mut self, message_id: impl Into<String>) -> PublishMessage {
        self.message.message_id = message_id.into();
        self
    }

    /// Ensures that the queue holds at most one message with this [`PublishMessage::dedupe_id`] at a time. Duplicates
    /// are suppressed for as long as this message is in the queue (scheduled, ready or leased), instead of for a fixed
    /// time window.
    pub fn unique(mut self) -> PublishMessage {
        self.metadata.unique = true;
        self
    }

    /// Sets the action to take if a message with the same [`PublishMessage::message_id`] is waiting (scheduled, ready
    /// or awaiting a retry). [`Published::conflict`](crate::Published::conflict) reports the result.
    ///
    /// If the only such message is leased, this message becomes its successor and waits for the lease to end. The
    /// option requires a message ID, and conflicts with [`PublishMessage::dedupe_id`] and [`PublishMessage::unique`].
    ///
    /// # Examples
    ///
    /// Debounce: run 5 seconds after the last change, but at most a minute after the first.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use dwell_client::{ConflictAction, PublishMessage};
    /// let message = PublishMessage::new("reindex", "revision 7")
    ///     .message_id("document-42")
    ///     .delay(Duration::from_secs(5))
    ///     .on_conflict(ConflictAction::Replace)
    ///     .max_wait(Duration::from_secs(60));
    /// ```
    pub fn on_conflict(mut self, action: v1::ConflictAction) -> PublishMessage {
        self.metadata.on_conflict.get_or_insert_default().action = action.into();
        self
    }

    /// Limits how long repeated replacements can postpone the message, counted from the first publish.
    ///
    /// The limit must be between the message's delay and ten years; zero means no limit. It requires an
    /// [`on_conflict`](PublishMessage::on_conflict) action that changes the due time, and conflicts with
    /// [`PublishMessage::due_at`].
    pub fn max_wait(mut self, max_wait: Duration) -> PublishMessage {
        self.metadata.on_conflict.get_or_insert_default().max_wait_ms = milliseconds_rounded_up(max_wait);
        self
    }

    /// Returns the message's body, headers and properties.
    pub fn message(&self) -> &v1::Message {
        &self.message
    }

    /// Returns the routing key, which is the queue name if no exchange is set.
    pub fn routing_key(&self) -> &str {
        &self.metadata.routing_key
    }

    pub(crate) fn into_proto(self) -> v1::PublishMessage {
        let timing = (self.timing != v1::Timing::default()).then_some(self.timing);
        v1::PublishMessage { message: Some(self.message), timing, ..self.metadata }
    }
}

impl From<v1::PublishMessage> for PublishMessage {
    fn from(mut metadata: v1::PublishMessage) -> PublishMessage {
        let message = metadata.message.take().unwrap_or_default();
        let timing = metadata.timing.take().unwrap_or_default();
        PublishMessage { message, timing, metadata }
    }
}

/// Returns a message's encoded size, which also approximates its memory use.
pub(crate) fn encoded_bytes(message: &v1::PublishMessage) -> usize {
    message.encoded_len()
}

/// Converts a duration to milliseconds. On overflow, returns `i64::MAX`, which the server rejects as out of range.
pub(crate) fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

fn milliseconds_rounded_up(duration: Duration) -> i64 {
    milliseconds(duration.saturating_add(Duration::from_nanos(999_999)))
}

/// Converts a time to milliseconds since the Unix epoch.
pub(crate) fn since_epoch_ms(at: SystemTime) -> i64 {
    match at.duration_since(UNIX_EPOCH) {
        Ok(after) => milliseconds(after),
        Err(before) => -milliseconds(before.duration()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_and_due_time_override_each_other() {
        let message = PublishMessage::new("q", "body").delay(Duration::from_millis(5)).due_at_ms(7);
        assert_eq!(message.into_proto().timing.and_then(|timing| timing.visible), Some(Visible::DueAtMs(7)));
        let message = PublishMessage::new("q", "body").due_at_ms(7).delay(Duration::from_millis(5));
        assert_eq!(message.into_proto().timing.and_then(|timing| timing.visible), Some(Visible::DelayMs(5)));
    }

    #[test]
    fn a_delay_is_never_shortened() {
        for (delay_us, delay_ms) in [(0, 0), (1, 1), (1000, 1), (1500, 2)] {
            let message = PublishMessage::new("q", "body");
            assert_eq!(message.clone().delay(Duration::from_micros(delay_us)), message.delay_ms(delay_ms));
        }
    }

    #[test]
    fn a_message_without_times_carries_no_timing() {
        assert_eq!(PublishMessage::new("q", "body").into_proto().timing, None);
    }

    #[test]
    fn destination_and_content_are_preserved() {
        let message = PublishMessage::new("orders.eu", "body").exchange("orders").mandatory().dedupe_id("d").group("g");
        let proto = message.clone().into_proto();
        assert_eq!((proto.exchange.as_str(), proto.routing_key.as_str()), ("orders", "orders.eu"));
        assert_eq!((proto.mandatory, proto.dedupe_id.as_str(), proto.group.as_str()), (true, "d", "g"));
        assert_eq!(PublishMessage::from(proto), message);
    }

    #[test]
    fn times_before_the_epoch_are_negative() {
        assert_eq!(since_epoch_ms(UNIX_EPOCH - Duration::from_millis(3)), -3);
    }
}
