//! Commands as they are written since [`super::FORMAT_OF_RUNS`]: what messages or leases have in common is written once.
//!
//! Most entries hold many messages of one client that differ in their bodies alone, and acknowledge leases that follow one
//! another. An older node finds no command that it knows in such an envelope, and stops.

use bytes::Bytes;

use super::{Ack, Command, Content, Envelope, Lease, ProducerSequence, Publish, PublishMessage, Transact};

/// Only messages with so many bytes of text beside their bodies share it, so that no entry comes to much more in memory than
/// its own size.
pub const SHARED_TEXT_BYTES_MAX: usize = 256;

/// A command in few bytes.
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

/// Messages that differ in their bodies alone.
#[derive(Clone, PartialEq, prost::Message)]
struct Run {
    /// Each of them, without its body.
    #[prost(message, required, tag = "1")]
    message: PublishMessage,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    bodies: Vec<Bytes>,
}

/// Of each lease what its sequence and token are above, or below, those of the one before.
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
    /// The command in as few bytes as it can be written in.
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
    /// What was written. `None`: nobody writes it so.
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
        // Whether others may join the last one.
        let mut is_open = false;
        for message in &mut publish.messages {
            let body = std::mem::take(&mut message.content.body);
            match runs.last_mut() {
                Some(run) if is_open && message.content.headers.is_empty() && run.message.is_alike(message) => {
                    run.bodies.push(body);
                }
                _ => {
                    is_open = message.may_be_shared();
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
    /// True if two messages differ in their bodies and headers, with their types, at most.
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
            deliver_at_ms,
            ttl_ms,
            expire_at_ms,
            exchange,
            mandatory,
            dedupe_id,
            group,
            immediate,
            unique,
            independent,
            aim,
        } = self;
        is_same(message_id, &other.content.message_id)
            && (*priority, *delay_ms, *deliver_at_ms) == (other.priority, other.delay_ms, other.deliver_at_ms)
            && (*ttl_ms, *expire_at_ms) == (other.ttl_ms, other.expire_at_ms)
            && (*mandatory, *immediate) == (other.mandatory, other.immediate)
            && (*unique, *independent) == (other.unique, other.independent)
            && is_same(routing_key, &other.routing_key)
            && is_same(exchange, &other.exchange)
            && is_same(dedupe_id, &other.dedupe_id)
            && is_same(group, &other.group)
            && is_same(content_type, &other.content.content_type)
            && is_same(correlation_id, &other.content.correlation_id)
            && is_same(reply_to, &other.content.reply_to)
            && is_same(properties, &other.content.properties)
            && (aim.is_none() && other.aim.is_none() || *aim == other.aim)
    }

    /// The same message with another body.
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
                // Those that are shared have no headers.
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
            aim: self.aim.clone(),
            ..*self
        }
    }

    fn may_be_shared(&self) -> bool {
        let texts = [&self.routing_key, &self.exchange, &self.dedupe_id, &self.group].map(String::len);
        self.content.headers.is_empty()
            && self.aim.is_none()
            && texts.into_iter().sum::<usize>() + self.content.texts_bytes() <= SHARED_TEXT_BYTES_MAX
    }
}

/// As `==`, which calls for texts that are empty, too: most of a message's are.
fn is_same<T: AsRef<[u8]>>(one: &T, other: &T) -> bool {
    let (one, other) = (one.as_ref(), other.as_ref());
    one.len() == other.len() && (one.is_empty() || one == other)
}

/// As `clone`, of which the same is to be said.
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

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn message(key: &str, body: &'static str) -> PublishMessage {
        let content = Content { body: body.into(), ..Content::default() };
        PublishMessage { routing_key: key.into(), content, ..PublishMessage::default() }
    }

    fn of(messages: Vec<PublishMessage>) -> Command {
        Command::Publish(Publish { messages, producer: None })
    }

    /// The length of what is written, which must be read as it was.
    fn written(command: Command) -> usize {
        let bytes = command.clone().compact().encode_to_vec();
        let read = Envelope::decode(&bytes[..]).unwrap();
        assert_eq!(read.into_command(), Some(command));
        bytes.len()
    }

    #[test]
    fn what_messages_have_in_common_is_written_once() {
        let alike = of(vec![message("a-long-name-of-a-queue", "body"); 100]);
        assert!(written(alike) < 700);
        let mut all = vec![message("q", "1"), message("q", ""), message("r", "3"), message("r", "3")];
        all[2].unique = true;
        written(of(all));
        written(of(Vec::new()));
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
    fn leases_that_follow_one_another_take_two_bytes() {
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
