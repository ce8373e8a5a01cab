//! The JSON form of a message to publish.

use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::calendar_timing::CalendarTiming;
use super::message::Encoding;
use crate::json::{Duration, Headers, ProtoEnum as _, Timestamp, present, proto_enum, string};
use crate::problem::{Problem, Result};

proto_enum! {
    /// The action to take if a message with the same `id` is waiting in the queue.
    ConflictAction
}

/// A message to publish.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"body": "tea is ready", "delay": "3m"}))]
pub struct NewMessage {
    /// The destination queue. Omit it if the path names the destination.
    pub queue: Option<String>,
    /// The destination exchange, instead of `queue`.
    pub exchange: Option<String>,
    /// The routing key, if the destination is an exchange.
    routing_key: Option<String>,
    /// The body, as text or in Base64.
    #[serde(default, deserialize_with = "text_body")]
    body: Option<String>,
    encoding: Option<Encoding>,
    /// Any JSON value to use as the body, instead of `body`. It is stored as written, and `content_type` defaults to
    /// `application/json`.
    #[serde(default, deserialize_with = "raw_json", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Value)]
    json: Option<Box<RawValue>>,
    content_type: Option<String>,
    headers: Option<Headers>,
    /// An ID for recalling or replacing the message, and for looking up its history. At most 255 bytes.
    id: Option<String>,
    /// The time until the message is due, at most 10 years.
    delay: Option<Duration>,
    /// The due time, instead of `delay`. A time in the past makes the message ready immediately.
    due_at: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    calendar: Option<CalendarTiming>,
    /// The time to live, measured from the due time.
    ttl: Option<Duration>,
    expires_at: Option<Timestamp>,
    /// Messages with a higher priority are delivered first.
    #[schema(maximum = 255)]
    priority: Option<u32>,
    /// The ordering group. The messages of a group are delivered in order, one at a time.
    group: Option<String>,
    correlation_id: Option<String>,
    reply_to: Option<String>,
    /// If the queue has received this value within its deduplication window, the message is not stored.
    dedupe_id: Option<String>,
    /// If true, `dedupe_id` applies for as long as the message is in the queue.
    unique: Option<bool>,
    on_conflict: Option<ConflictAction>,
    /// The longest time for which repeated replacements can postpone delivery. Requires `on_conflict`.
    max_wait: Option<Duration>,
}

fn text_body<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    struct Text(String);

    impl<'de> Deserialize<'de> for Text {
        fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Text, D::Error> {
            string(deserializer, "a string; to publish any other JSON value, use `json` instead").map(Text)
        }
    }
    Ok(Option::<Text>::deserialize(deserializer)?.map(|text| text.0))
}

/// Keeps `null` as a value, which `Option` would treat as a missing field.
fn raw_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

impl TryFrom<NewMessage> for v1::PublishMessage {
    type Error = Problem;

    fn try_from(new: NewMessage) -> Result<v1::PublishMessage> {
        let (exchange, routing_key) = match (new.queue, new.exchange, new.routing_key) {
            (Some(name), ..) | (_, Some(name), _) if name.is_empty() => {
                return Err(Problem::invalid("the name of the `queue` or `exchange` must not be empty"));
            }
            (Some(_), None, Some(_)) => {
                return Err(Problem::invalid_field("routing_key", "applies only to an exchange"));
            }
            (Some(queue), None, None) => (String::new(), queue),
            (None, Some(exchange), routing_key) => (exchange, routing_key.unwrap_or_default()),
            _ => return Err(Problem::invalid("set either `queue`, or `exchange` with an optional `routing_key`")),
        };
        let (body, default_type) = match (new.json, new.body, new.encoding) {
            (None, body, encoding) => (encoding.unwrap_or(Encoding::Text).decode(body.unwrap_or_default())?, ""),
            (Some(json), None, None) => (String::from(Box::<str>::from(json)).into(), "application/json"),
            _ => return Err(Problem::invalid_field("json", "cannot be combined with `body` or `encoding`")),
        };
        let visible = match (new.delay, new.due_at) {
            (delay, None) => delay.map(|delay| Visible::DelayMs(delay.ms())),
            (None, Some(due_at)) => Some(Visible::DueAtMs(due_at.ms())),
            _ => return Err(Problem::invalid("set either `delay` or `due_at`, not both")),
        };
        if new.max_wait.is_some() && new.on_conflict.is_none() {
            return Err(Problem::invalid_field("max_wait", "requires `on_conflict`"));
        }
        let max_wait_ms = new.max_wait.map_or(0, Duration::ms);
        let ttl_ms = new.ttl.map(Duration::ms);
        let expires_at_ms = new.expires_at.map(Timestamp::ms);
        Ok(v1::PublishMessage {
            exchange,
            routing_key,
            message: Some(v1::Message {
                body,
                headers: new.headers.unwrap_or_default().0,
                content_type: new.content_type.unwrap_or_else(|| default_type.to_owned()),
                correlation_id: new.correlation_id.unwrap_or_default(),
                reply_to: new.reply_to.unwrap_or_default(),
                message_id: new.id.unwrap_or_default(),
                priority: new.priority.unwrap_or_default(),
                ..Default::default()
            }),
            timing: Some(v1::Timing { visible, ttl_ms, expires_at_ms, ..Default::default() }),
            calendar: new.calendar.map(|timing| Box::new(timing.into())),
            group: new.group.unwrap_or_default(),
            dedupe_id: new.dedupe_id.unwrap_or_default(),
            unique: new.unique.unwrap_or_default(),
            on_conflict: new.on_conflict.map(|action| v1::OnConflict { action: action.to_proto(), max_wait_ms }),
            ..Default::default()
        })
    }
}

impl From<v1::PublishMessage> for NewMessage {
    fn from(publish: v1::PublishMessage) -> NewMessage {
        let content = publish.message.unwrap_or_default();
        let timing = publish.timing.unwrap_or_default();
        let (body, encoding) = Encoding::encode(&content.body);
        let key = Some(publish.routing_key);
        let (queue, routing_key) = if publish.exchange.is_empty() { (key, None) } else { (None, key) };
        let (delay, due_at) = match timing.visible {
            Some(Visible::DelayMs(delay_ms)) => (Some(Duration(delay_ms)), None),
            Some(Visible::DueAtMs(at_ms)) => (None, Some(Timestamp(at_ms))),
            None => (None, None),
        };
        NewMessage {
            queue,
            exchange: present(publish.exchange),
            routing_key,
            body: Some(body),
            encoding: Some(encoding),
            json: None,
            content_type: present(content.content_type),
            headers: Some(Headers(content.headers)),
            id: present(content.message_id),
            delay,
            due_at,
            // Only the messages of schedules are converted in this direction.
            calendar: None,
            ttl: timing.ttl_ms.map(Duration),
            expires_at: timing.expires_at_ms.map(Timestamp),
            priority: present(content.priority),
            group: present(publish.group),
            correlation_id: present(content.correlation_id),
            reply_to: present(content.reply_to),
            dedupe_id: present(publish.dedupe_id),
            unique: present(publish.unique),
            on_conflict: publish.on_conflict.and_then(|rule| ConflictAction::from_proto(rule.action)),
            max_wait: publish.on_conflict.and_then(|rule| Duration::nonzero(rule.max_wait_ms)),
        }
    }
}
