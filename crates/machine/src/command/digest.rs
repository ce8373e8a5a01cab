//! What tells one numbered request from another.

use std::hash::Hasher as _;

use bytes::Bytes;
use prost::Message as _;
use siphasher::sip::SipHasher13;

use super::{Ack, Command, FORMAT_OF_RUNS, ProducerSequence, PublishMessage};

/// Headers that say where a request comes from, and not what it asks for: who sends a request again from a store of its
/// own may trace it anew.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

impl Command {
    /// The same with the digest of what it asks for, if a producer has numbered it. It is made where a request comes
    /// in, so that applying it costs no more the larger it is. The same on every machine and in every version that makes it
    /// for nodes that understand commands of this `format`: fields that are not set do not count.
    pub fn with_digest(mut self, format: u32) -> Command {
        let digest_rule = u32::from(format >= FORMAT_OF_RUNS);
        let of_publish = if digest_rule == 0 { of_encoded_publish } else { of_publish };
        let digest = match &self {
            Command::Publish(publish) if publish.producer.is_some() => of_publish(1, &[], &publish.messages),
            Command::Transact(transact) if transact.publish.producer.is_some() => {
                of_publish(2, &transact.acks, &transact.publish.messages)
            }
            Command::Revise(revise) if revise.producer.is_some() => {
                let mut revise = revise.clone();
                revise.producer = None;
                of_parts(3, [revise.encode_to_vec()])
            }
            Command::ReviseById(revise) if revise.producer.is_some() => {
                let mut revise = revise.clone();
                revise.producer = None;
                of_parts(4, [revise.encode_to_vec()])
            }
            _ => return self,
        };
        if let Some(producer) = self.producer_mut() {
            (producer.digest, producer.digest_rule) = (digest, digest_rule);
        }
        self
    }

    pub(super) fn producer_mut(&mut self) -> Option<&mut ProducerSequence> {
        match self {
            Command::Publish(publish) => publish.producer.as_mut(),
            Command::Transact(transact) => transact.publish.producer.as_mut(),
            Command::Revise(revise) => revise.producer.as_mut(),
            Command::ReviseById(revise) => revise.producer.as_mut(),
            _ => None,
        }
    }
}

/// Of bodies their lengths and checksums count: it is to tell a mistake, and to hash them costs more than to store them. What a
/// message has in common with the one before is not looked at again.
fn of_publish(kind: u8, acks: &[Ack], messages: &[PublishMessage]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&[kind]);
    for ack in acks {
        write_part(&mut hasher, &ack.encode_to_vec());
    }
    let mut before: Option<&PublishMessage> = None;
    for message in messages {
        let is_traced_at_most = message.content.headers.keys().all(|header| TRACE_HEADERS.contains(&header.as_str()));
        if !is_traced_at_most || !before.is_some_and(|before| before.is_alike(message)) {
            write_part(&mut hasher, &without_body(message).encode_to_vec());
        }
        before = Some(message).filter(|_| is_traced_at_most);
        let body = &message.content.body;
        let [length, checksum] = [body.len() as u64, crc32fast::hash(body).into()];
        hasher.write(&(length << 32 | checksum).to_be_bytes());
    }
    hasher.finish().max(1)
}

fn without_body(message: &PublishMessage) -> PublishMessage {
    // Bodies may be large: they are not copied.
    let mut rest = message.clone();
    rest.content.body = Bytes::new();
    // They are left out while a member is too old for them, and a request may come again when none is.
    rest.content.header_types.clear();
    for header in TRACE_HEADERS {
        rest.content.headers.remove(header);
    }
    rest
}

/// The same before [`FORMAT_OF_RUNS`].
fn of_encoded_publish(kind: u8, acks: &[Ack], messages: &[PublishMessage]) -> u64 {
    let acks = acks.iter().map(|ack| ack.encode_to_vec());
    let messages = messages.iter().flat_map(|message| {
        [Part::Encoded(without_body(message).encode_to_vec()), Part::Body(message.content.body.clone())]
    });
    of_parts(kind, acks.map(Part::Encoded).chain(messages))
}

enum Part {
    Encoded(Vec<u8>),
    Body(Bytes),
}

impl AsRef<[u8]> for Part {
    fn as_ref(&self) -> &[u8] {
        match self {
            Part::Encoded(bytes) => bytes,
            Part::Body(bytes) => bytes,
        }
    }
}

/// Never 0.
fn of_parts(kind: u8, parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&[kind]);
    parts.into_iter().for_each(|part| write_part(&mut hasher, part.as_ref()));
    hasher.finish().max(1)
}

/// Lengths before contents: no two lists of parts are the same bytes.
fn write_part(hasher: &mut SipHasher13, part: &[u8]) {
    hasher.write(&(part.len() as u64).to_be_bytes());
    hasher.write(part);
}

#[cfg(test)]
mod tests {
    use super::super::{COMMAND_FORMAT, Content, Lease, Publish, Recall, Revise, Revision, Transact};
    use super::*;

    fn producer() -> Option<ProducerSequence> {
        Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() })
    }

    fn message(body: &'static str, headers: &[(&str, &str)]) -> PublishMessage {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let content = Content { body: body.into(), headers, ..Content::default() };
        PublishMessage { routing_key: "q".into(), content, ..PublishMessage::default() }
    }

    fn digest(command: Command) -> u64 {
        command.with_digest(COMMAND_FORMAT).producer_mut().map_or(0, |producer| producer.digest)
    }

    fn publish(messages: Vec<PublishMessage>) -> Command {
        Command::Publish(Publish { messages, producer: producer() })
    }

    fn of_messages(messages: Vec<PublishMessage>) -> u64 {
        digest(publish(messages))
    }

    #[test]
    fn the_digest_of_a_request_is_the_same_in_every_version() {
        let of_format = |format| publish(vec![message("b", &[("h", "v")])]).with_digest(format).producer_mut().cloned();
        let numbers = |producer: ProducerSequence| (producer.digest, producer.digest_rule);
        assert_eq!(of_format(6).map(numbers), Some((8_210_228_400_365_560_352, 0)));
        assert_eq!(of_format(7).map(numbers), Some((6_714_271_221_886_832_605, 1)));
    }

    #[test]
    fn requests_that_ask_for_something_else_have_other_digests() {
        let plain = of_messages(vec![message("b", &[])]);
        let traced = message("b", &[("traceparent", "00-1"), ("tracestate", "x")]);
        assert_eq!(plain, of_messages(vec![traced.clone()]));
        let two = of_messages(vec![message("b", &[]), message("b", &[])]);
        assert_eq!(two, of_messages(vec![traced.clone(), message("b", &[])]));
        assert_eq!(two, of_messages(vec![message("b", &[]), traced]));
        let acks = vec![Ack { queue: "q".into(), leases: vec![Lease { sequence: 1, token: 1 }] }];
        let publish = Publish { messages: vec![message("b", &[])], producer: producer() };
        let others = [
            of_messages(vec![message("c", &[])]),
            of_messages(vec![message("b", &[("h", "v")])]),
            of_messages(vec![message("b", &[]), message("b", &[])]),
            of_messages(vec![PublishMessage { delay_ms: 1, ..message("b", &[]) }]),
            digest(Command::Transact(Transact { acks, publish })),
        ];
        assert!(others.iter().all(|other| *other != plain), "{plain} {others:?}");
    }

    #[test]
    fn the_number_is_no_part_of_the_digest() {
        let recall = |sequence| {
            let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
            let revision = Some(Revision::Recall(Recall {}));
            digest(Command::Revise(Revise { queue: "q".into(), sequences: vec![1], producer, revision, revoke: false }))
        };
        assert_ne!(recall(1), 0);
        assert_eq!(recall(1), recall(2));
    }
}
