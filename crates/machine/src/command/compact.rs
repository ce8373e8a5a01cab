//! A compact encoding for commands, in which fields that repeat across messages or leases are written only once.
//!
//! It is designed for the two most common cases: publishing many messages that differ only in their bodies, and
//! acknowledging consecutive leases.

use bytes::Bytes;

use super::consumer::{Ack, Lease};
use super::kind::Command;
use super::message::{Content, ProducerSequence, Publish, PublishMessage, Transact};

/// The maximum total size of the text fields that several messages share in a log entry, in bytes. These fields are
/// encoded once but copied into each message during decoding, so this limit bounds how much an entry can expand.
pub const SHARED_TEXT_BYTES_MAX: usize = 256;

/// A command in the compact encoding.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(super) enum Compact {
    #[prost(message, tag = "50")]
    Publish(CompactPublish),
    #[prost(message, tag = "51")]
    Ack(CompactAck),
    #[prost(message, tag = "52")]
    Transact(CompactTransact),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CompactPublish {
    #[prost(message, repeated, tag = "1")]
    runs: Vec<Run>,
    #[prost(message, optional, tag = "2")]
    producer: Option<ProducerSequence>,
}

/// Consecutive messages that differ only in their bodies.
#[derive(Clone, PartialEq, prost::Message)]
struct Run {
    /// A template message that holds the shared fields. Its body is empty.
    #[prost(message, required, tag = "1")]
    message: PublishMessage,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    bodies: Vec<Bytes>,
}

/// A delta-encoded `Ack` command. Each lease's sequence number and token are stored relative to the previous lease.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CompactAck {
    #[prost(string, tag = "1")]
    queue: String,
    #[prost(sint64, repeated, tag = "2")]
    sequences: Vec<i64>,
    #[prost(sint64, repeated, tag = "3")]
    tokens: Vec<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct CompactTransact {
    #[prost(message, repeated, tag = "1")]
    acks: Vec<CompactAck>,
    #[prost(message, required, tag = "2")]
    publish: CompactPublish,
}

impl Command {
    /// Wraps the command in an [`Envelope`], using the compact encoding if the command type supports it.
    pub(super) fn compact(self) -> Envelope {
        let compact = match self {
            Command::Publish(publish) => Compact::Publish(publish.into()),
            Command::Ack(ack) => Compact::Ack(ack.into()),
            Command::Transact(Transact { acks, publish }) => Compact::Transact(CompactTransact {
                acks: acks.into_iter().map(CompactAck::from).collect(),
                publish: publish.into(),
            }),
            command => return Envelope { command: Some(command), compact: None },
        };
        Envelope { command: None, compact: Some(compact) }
    }
}

impl Compact {
    /// Expands the compact encoding into a command. Returns `None` if the encoding is malformed.
    pub(super) fn command(self) -> Option<Command> {
        Some(match self {
            Compact::Publish(publish) => Command::Publish(publish.publish()?),
            Compact::Ack(ack) => Command::Ack(ack.ack()?),
            Compact::Transact(CompactTransact { acks, publish }) => {
                let acks = acks.into_iter().map(CompactAck::ack).collect::<Option<_>>()?;
                Command::Transact(Transact { acks, publish: publish.publish()? })
            }
        })
    }
}

impl From<Publish> for CompactPublish {
    fn from(mut publish: Publish) -> CompactPublish {
        let mut runs: Vec<Run> = Vec::new();
        // Whether more messages can be appended to the most recent group of similar messages.
        let mut can_extend = false;
        for message in &mut publish.messages {
            let body = std::mem::take(&mut message.content.body);
            match runs.last_mut() {
                Some(run) if can_extend && message.content.headers.is_empty() && run.message.is_alike(message) => {
                    run.bodies.push(body);
                }
                _ => {
                    can_extend = message.may_be_shared();
                    runs.push(Run { message: std::mem::take(message), bodies: vec![body] });
                }
            }
        }
        CompactPublish { runs, producer: publish.producer }
    }
}

impl CompactPublish {
    fn publish(self) -> Option<Publish> {
        let mut messages = Vec::with_capacity(self.runs.iter().map(|run| run.bodies.len()).sum());
        for Run { mut message, mut bodies } in self.runs {
            if bodies.len() > 1 && !message.may_be_shared() {
                return None;
            }
            let last = bodies.pop();
            messages.extend(bodies.into_iter().map(|body| message.with_body(body)));
            if let Some(body) = last {
                message.content.body = body;
                messages.push(message);
            }
        }
        Some(Publish { messages, producer: self.producer })
    }
}

impl PublishMessage {
    /// Returns whether two messages are equal apart from their bodies, headers and header types.
    pub(super) fn is_alike(&self, other: &PublishMessage) -> bool {
        let PublishMessage {
            routing_key,
            content:
                Content {
                    body: _,
                    headers: _,
                    header_types: _,
                    content_type,
                    correlation_id,
                    reply_to,
                    message_id,
                    properties,
                },
            priority,
            delay_ms,
            due_at_ms,
            ttl_ms,
            expires_at_ms,
            exchange,
            mandatory,
            dedupe_id,
            group,
            immediate,
            unique,
            independent,
            routing_override,
            from_x_delay,
            zero_ttl,
            on_conflict,
            recall_pattern,
            user,
            ttl_from_ms,
            was_held,
            was_received,
            calendar,
        } = self;
        is_same(message_id, &other.content.message_id)
            && (*priority, *delay_ms, *due_at_ms) == (other.priority, other.delay_ms, other.due_at_ms)
            && (*ttl_ms, *expires_at_ms) == (other.ttl_ms, other.expires_at_ms)
            && (*mandatory, *immediate) == (other.mandatory, other.immediate)
            && (*unique, *independent) == (other.unique, other.independent)
            && (*from_x_delay, *zero_ttl) == (other.from_x_delay, other.zero_ttl)
            && (*ttl_from_ms, *was_held) == (other.ttl_from_ms, other.was_held)
            && *was_received == other.was_received
            && *on_conflict == other.on_conflict
            && *calendar == other.calendar
            && *recall_pattern == other.recall_pattern
            && is_same(routing_key, &other.routing_key)
            && is_same(exchange, &other.exchange)
            && is_same(dedupe_id, &other.dedupe_id)
            && is_same(group, &other.group)
            && is_same(user, &other.user)
            && is_same(content_type, &other.content.content_type)
            && is_same(correlation_id, &other.content.correlation_id)
            && is_same(reply_to, &other.content.reply_to)
            && is_same(properties, &other.content.properties)
            && (routing_override.is_none() && other.routing_override.is_none()
                || *routing_override == other.routing_override)
    }

    /// Returns a copy of the message with a different body.
    fn with_body(&self, body: Bytes) -> PublishMessage {
        let Content {
            body: _,
            headers,
            header_types: _,
            content_type,
            correlation_id,
            reply_to,
            message_id,
            properties,
        } = &self.content;
        PublishMessage {
            routing_key: copy(&self.routing_key),
            content: Content {
                body,
                headers: headers.clone(),
                // The compact encoding is used only for messages without headers, so there are no header types to copy.
                header_types: Default::default(),
                content_type: copy(content_type),
                correlation_id: copy(correlation_id),
                reply_to: copy(reply_to),
                message_id: copy(message_id),
                properties: copy(properties),
            },
            exchange: copy(&self.exchange),
            dedupe_id: copy(&self.dedupe_id),
            group: copy(&self.group),
            routing_override: self.routing_override.clone(),
            recall_pattern: self.recall_pattern.clone(),
            user: copy(&self.user),
            calendar: self.calendar.clone(),
            ..*self
        }
    }

    fn may_be_shared(&self) -> bool {
        let texts = [&self.routing_key, &self.exchange, &self.dedupe_id, &self.group].map(String::len);
        let calendar_bytes = self.calendar.as_ref().map_or(0, |calendar| calendar.texts_bytes());
        self.content.headers.is_empty()
            && self.routing_override.is_none()
            && self.recall_pattern.is_none()
            && texts.into_iter().sum::<usize>() + self.content.texts_bytes() + calendar_bytes <= SHARED_TEXT_BYTES_MAX
    }
}

/// Returns `true` if two values are equal. Empty values take a fast path, because most message fields are empty.
#[inline]
fn is_same<T: AsRef<[u8]>>(one: &T, other: &T) -> bool {
    let one = one.as_ref();
    let other = other.as_ref();
    one.len() == other.len() && (one.is_empty() || one == other)
}

/// Clones a value, with a fast path for empty values.
fn copy<T: AsRef<[u8]> + Clone + Default>(text: &T) -> T {
    if text.as_ref().is_empty() { T::default() } else { text.clone() }
}

impl From<Ack> for CompactAck {
    fn from(ack: Ack) -> CompactAck {
        let mut last = Lease::default();
        let (sequences, tokens) = ack
            .leases
            .into_iter()
            .map(|lease| {
                let above = |one: u64, other: u64| one.wrapping_sub(other).cast_signed();
                let steps = (above(lease.sequence, last.sequence), above(lease.token, last.token));
                last = lease;
                steps
            })
            .unzip();
        CompactAck { queue: ack.queue, sequences, tokens }
    }
}

impl CompactAck {
    fn ack(self) -> Option<Ack> {
        if self.sequences.len() != self.tokens.len() {
            return None;
        }
        let mut last = Lease::default();
        let leases = self.sequences.into_iter().zip(self.tokens).map(|(sequence, token)| {
            last.sequence = last.sequence.wrapping_add_signed(sequence);
            last.token = last.token.wrapping_add_signed(token);
            last
        });
        Some(Ack { queue: self.queue, leases: leases.collect() })
    }
}

/// A wrapper for one command, needed because a protobuf `oneof` cannot be repeated.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    /// The command. This is `None` if the command uses the compact encoding, or if this node is too old to recognize
    /// its type.
    #[prost(
        oneof = "Command",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 60, 61, 62, 63, 64, 65, 66, 67, 70, 80, 81, 82, 90, 100, 105, 117, 120, 121, 122, 130, 131, 132, 140, 141, 150, 151, 152"
    )]
    pub command: Option<Command>,
    /// The command, if it uses the compact encoding.
    #[prost(oneof = "Compact", tags = "50, 51, 52")]
    compact: Option<Compact>,
}

impl Envelope {
    pub(super) fn into_command(self) -> Option<Command> {
        self.command.or_else(|| self.compact?.command())
    }
}

#[cfg(test)]
mod tests {

    use prost::Message as _;

    use super::*;
    use crate::command::calendar::CalendarTiming;

    /// prost does not compare the envelope's list of tags with the variants of `Command`.
    #[test]
    fn the_envelope_decodes_every_command() {
        for attribute in include_str!("kind.rs").split("tag = \"").skip(1) {
            let tag = attribute.split_once('"').unwrap().0.parse().unwrap();
            let mut encoded = Vec::new();
            prost::encoding::message::encode(tag, &(), &mut encoded);
            assert!(Envelope::decode(&encoded[..]).unwrap().command.is_some(), "add {tag} to `Envelope`'s tags");
        }
    }

    fn message(key: &str, body: &'static str) -> PublishMessage {
        let content = Content { body: body.into(), ..Content::default() };
        PublishMessage { routing_key: key.into(), content, ..PublishMessage::default() }
    }

    fn of(messages: Vec<PublishMessage>) -> Command {
        Command::Publish(Publish { messages, producer: None })
    }

    /// Asserts that a command survives an encoding round trip, and returns its encoded length.
    fn written(command: Command) -> usize {
        let bytes = command.clone().compact().encode_to_vec();
        let read = Envelope::decode(&bytes[..]).unwrap();
        assert_eq!(read.into_command(), Some(command));
        bytes.len()
    }

    #[test]
    fn shared_fields_are_encoded_once() {
        let alike = of(vec![message("a-long-name-of-a-queue", "body"); 100]);
        assert!(written(alike) < 700);
        let mut all = vec![message("q", "1"), message("q", ""), message("r", "3"), message("r", "3")];
        all[2].unique = true;
        written(of(all));
        written(of(vec![message("q", "1"), PublishMessage { was_received: true, ..message("q", "2") }]));
        written(of(Vec::new()));
    }

    #[test]
    fn each_message_keeps_its_own_calendar() {
        let in_zone = |time_zone: &str| {
            let timing = CalendarTiming { name: "office".into(), time_zone: time_zone.into(), ..Default::default() };
            PublishMessage { calendar: Some(Box::new(timing)), ..message("q", "body") }
        };
        assert!(written(of(vec![in_zone("Asia/Tokyo"); 100])) < 700);
        written(of(vec![in_zone("Asia/Tokyo"), in_zone("UTC"), message("q", "body"), in_zone("UTC")]));
    }

    #[test]
    fn large_texts_are_not_shared() {
        let key: String = "k".repeat(SHARED_TEXT_BYTES_MAX + 1);
        assert!(written(of(vec![message(&key, ""); 10])) > 10 * SHARED_TEXT_BYTES_MAX);
        let run = Run { message: message(&key, ""), bodies: vec![Bytes::new(); 2] };
        let publish = CompactPublish { runs: vec![run], producer: None };
        assert_eq!(Compact::Publish(publish).command(), None);
    }

    #[test]
    fn consecutive_leases_take_two_bytes_each() {
        let leases = |sequences: &[u64]| {
            let lease =
                |(place, sequence): (usize, &u64)| Lease { sequence: *sequence, token: u64::MAX - place as u64 };
            Ack { queue: "q".into(), leases: sequences.iter().enumerate().map(lease).collect() }
        };
        assert!(written(Command::Ack(leases(&(1_000_000..1_000_100).collect::<Vec<_>>()))) < 230);
        let acks = vec![leases(&[7, 3, u64::MAX, 0]), leases(&[])];
        written(Command::Transact(Transact { acks, publish: Publish::default() }));
        let odd = CompactAck { queue: "q".into(), sequences: vec![1], tokens: Vec::new() };
        assert_eq!(Compact::Ack(odd).command(), None);
    }
}
