//! The JSON form of stored and delivered messages.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::common::convert_all;
use crate::json::{Headers, ProtoEnum as _, Timestamp, present, proto_enum};
use crate::problem::{Problem, Result};

proto_enum! {
    /// The state of a message. A retained message is a dead letter that has no route to its destination. A failed
    /// message was rejected or ran out of attempts.
    MessageState
}

proto_enum! {
    /// The reason that a message was dead-lettered.
    DeathReason
}

/// The encoding of `body`. Responses use `text` for UTF-8 without control characters other than whitespace.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    Text,
    Base64,
}

impl Encoding {
    /// Chooses the encoding of a body, and applies it. JSON would expand each control character to six bytes.
    pub fn encode(body: &[u8]) -> (String, Encoding) {
        match str::from_utf8(body) {
            Ok(text) if body.iter().all(|it| *it >= b' ' || it.is_ascii_whitespace()) => (text.into(), Encoding::Text),
            _ => (BASE64_STANDARD.encode(body), Encoding::Base64),
        }
    }

    pub fn decode(self, body: String) -> Result<Bytes> {
        match self {
            Encoding::Text => Ok(body.into()),
            Encoding::Base64 => BASE64_STANDARD
                .decode(body)
                .map(Bytes::from)
                .map_err(|error| Problem::invalid_field("body", format!("is not valid Base64: {error}"))),
        }
    }
}

/// A message in a queue.
#[derive(Serialize, ToSchema)]
pub struct Message {
    namespace: String,
    queue: String,
    /// The number that identifies the message in its namespace.
    sequence: u64,
    state: Option<MessageState>,
    /// The ID that the publisher set.
    id: Option<String>,
    /// The body, or null if it was not requested or is longer than a preview.
    body: Option<String>,
    /// In a preview, the first 256 bytes of a longer body, if they are text.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_start: Option<String>,
    encoding: Option<Encoding>,
    body_bytes: u64,
    content_type: Option<String>,
    headers: Headers,
    correlation_id: Option<String>,
    reply_to: Option<String>,
    priority: u32,
    /// The ordering group.
    group: Option<String>,
    exchange: Option<String>,
    routing_key: String,
    /// The number of the current or latest delivery attempt, starting at 1. It is 0 if there has been none.
    attempt: u32,
    published_at: Timestamp,
    /// The time at which the message becomes or became ready.
    due_at: Timestamp,
    expires_at: Option<Timestamp>,
    lease_deadline: Option<Timestamp>,
    /// The streaming consumer that holds the lease.
    consumer_id: Option<String>,
    /// The dead-letter history, newest first.
    deaths: Vec<Death>,
    /// The failure that explains the message's state. Deliveries omit it.
    last_failure: Option<LastFailure>,
}

impl From<v1::StoredMessage> for Message {
    fn from(stored: v1::StoredMessage) -> Message {
        let handle = stored.handle.unwrap_or_default();
        let content = stored.message.unwrap_or_default();
        let has_body = content.body.len() as u64 == stored.body_bytes;
        let (body, encoding) = has_body.then(|| Encoding::encode(&content.body)).unzip();
        Message {
            namespace: handle.namespace,
            queue: handle.queue,
            sequence: handle.sequence,
            state: MessageState::from_proto(stored.state),
            id: present(content.message_id),
            body,
            body_start: if has_body { None } else { text_start(&content.body) },
            encoding,
            body_bytes: stored.body_bytes,
            content_type: present(content.content_type),
            headers: Headers(content.headers),
            correlation_id: present(content.correlation_id),
            reply_to: present(content.reply_to),
            priority: content.priority,
            group: present(stored.group),
            exchange: present(stored.exchange),
            routing_key: stored.routing_key,
            attempt: stored.attempt,
            published_at: Timestamp(stored.published_at_ms),
            due_at: Timestamp(stored.due_at_ms),
            expires_at: Timestamp::nonzero(stored.expires_at_ms),
            lease_deadline: Timestamp::nonzero(stored.lease_deadline_ms),
            consumer_id: present(stored.consumer_id),
            deaths: convert_all(stored.deaths),
            last_failure: stored.last_failure.map(Into::into),
        }
    }
}

/// Decodes the start of a body, which may end in the middle of a character. Returns `None` unless it is text.
fn text_start(start: &[u8]) -> Option<String> {
    let end = match str::from_utf8(start) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => start.len(),
    };
    match Encoding::encode(&start[..end]) {
        (text, Encoding::Text) => present(text),
        (_, Encoding::Base64) => None,
    }
}

impl From<v1::Delivery> for Message {
    fn from(delivery: v1::Delivery) -> Message {
        Message::from(v1::StoredMessage {
            handle: delivery.handle,
            state: v1::MessageState::Leased.into(),
            body_bytes: delivery.message.as_ref().map_or(0, |message| message.body.len() as u64),
            message: delivery.message,
            attempt: delivery.attempt,
            published_at_ms: delivery.published_at_ms,
            due_at_ms: delivery.due_at_ms,
            lease_deadline_ms: delivery.lease_deadline_ms,
            exchange: delivery.exchange,
            routing_key: delivery.routing_key,
            group: delivery.group,
            deaths: delivery.deaths,
            ..Default::default()
        })
    }
}

/// The occasions on which one queue dead-lettered a message for one reason.
#[derive(Serialize, ToSchema)]
pub struct Death {
    queue: String,
    /// The exchange through which the message reached the queue.
    exchange: Option<String>,
    /// The routing key with which the message reached the queue.
    routing_key: String,
    reason: Option<DeathReason>,
    /// The error that the consumer reported.
    error: Option<String>,
    /// The stack trace of the error.
    stack_trace: Option<String>,
    /// The worker that reported the failure.
    worker: Option<String>,
    count: u64,
    first_at: Timestamp,
    last_at: Timestamp,
    /// Whether the message was retried or moved afterward.
    moved: bool,
}

impl From<v1::Death> for Death {
    fn from(death: v1::Death) -> Death {
        Death {
            queue: death.queue,
            exchange: present(death.exchange),
            routing_key: death.routing_key,
            reason: DeathReason::from_proto(death.reason),
            error: present(death.error),
            stack_trace: present(death.stack_trace),
            worker: present(death.worker),
            count: death.count,
            first_at: Timestamp(death.first_at_ms),
            last_at: Timestamp(death.last_at_ms),
            moved: death.moved,
        }
    }
}

/// A summary of a message's last failure.
#[derive(Serialize, ToSchema)]
pub struct LastFailure {
    /// The queue in which the message failed.
    queue: String,
    /// The reason that the queue gave up on the message, or null if the message is being retried.
    reason: Option<DeathReason>,
    /// The first 256 bytes of the error.
    error: Option<String>,
    worker: Option<String>,
    at: Timestamp,
    /// The number of failed attempts, including those in earlier queues.
    attempts: u32,
    /// The ID that filters use to select similar failures.
    error_group: String,
}

impl From<v1::LastFailure> for LastFailure {
    fn from(failure: v1::LastFailure) -> LastFailure {
        LastFailure {
            queue: failure.queue,
            reason: DeathReason::from_proto(failure.reason),
            error: present(failure.error),
            worker: present(failure.worker),
            at: Timestamp(failure.at_ms),
            attempts: failure.attempts,
            error_group: failure.error_group,
        }
    }
}
