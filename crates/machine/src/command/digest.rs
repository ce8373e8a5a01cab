//! Digests, which detect a producer that reuses a sequence number for a different request, and a changed schedule.

use std::hash::Hasher as _;

use bytes::Bytes;
use prost::Message as _;
use siphasher::sip::SipHasher13;

use super::consumer::Ack;
use super::kind::Command;
use super::message::{ProducerSequence, PublishMessage};
use super::schedule::ScheduleDefinition;

/// The version of this module's digest algorithm, stored in [`ProducerSequence::digest_rule`].
const DIGEST_RULE: u32 = 1;

/// The tracing headers. They are excluded from the request digest, because a client may attach a new trace context when
/// it resends a stored request.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "tracestate"];

impl Command {
    /// Adds a digest (hash) of the request to the command, if the command has a producer sequence number.
    ///
    /// The digest lets the state machine compare requests in constant time. It is computed by the node that receives
    /// the request. Unset fields are not hashed, so adding fields in a later release does not change existing digests.
    pub fn with_digest(mut self) -> Command {
        let digest = match &self {
            Command::Publish(publish) if publish.producer.is_some() => hash_publish(1, &[], &publish.messages),
            Command::Transact(transact) if transact.publish.producer.is_some() => {
                hash_publish(2, &transact.acks, &transact.publish.messages)
            }
            Command::Mutate(mutate) if mutate.producer.is_some() => {
                let mut mutate = mutate.clone();
                mutate.producer = None;
                mutate.recall_pattern = None;
                hash_encoded(3, &mutate.encode_to_vec())
            }
            Command::MutateById(mutate) if mutate.producer.is_some() => {
                let mut mutate = mutate.clone();
                mutate.producer = None;
                mutate.recall_pattern = None;
                hash_encoded(4, &mutate.encode_to_vec())
            }
            _ => return self,
        };
        if let Some(producer) = self.producer_mut() {
            // Equal messages from different positions in a source are different requests.
            let digest = match &producer.position[..] {
                [] => digest,
                position => hash_encoded(6, &[&digest.to_be_bytes()[..], position].concat()),
            };
            producer.digest = digest;
            producer.digest_rule = DIGEST_RULE;
        }
        self
    }

    /// Returns the command's producer sequence number, if it has one.
    pub fn producer_mut(&mut self) -> Option<&mut ProducerSequence> {
        match self {
            Command::Publish(publish) => publish.producer.as_mut(),
            Command::Transact(transact) => transact.publish.producer.as_mut(),
            Command::Mutate(mutate) => mutate.producer.as_mut(),
            Command::MutateById(mutate) => mutate.producer.as_mut(),
            Command::Pinned(pinned) => pinned.command.as_mut()?.producer_mut(),
            _ => None,
        }
    }
}

impl ScheduleDefinition {
    /// Returns a hash of the definition, which is the same on every replica.
    pub fn revision(&self) -> u64 {
        hash_encoded(5, &self.encode_to_vec())
    }
}

/// Hashes a publish or a transaction. Never returns 0.
///
/// For each message body, only the length and checksum are hashed. That is enough to detect accidental reuse of a
/// sequence number, and hashing the full body would cost more than storing it. Fields that are the same as in the
/// previous message are not hashed again.
fn hash_publish(kind: u8, acks: &[Ack], messages: &[PublishMessage]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&[kind]);
    for ack in acks {
        write_part(&mut hasher, &ack.encode_to_vec());
    }
    let mut before: Option<&PublishMessage> = None;
    for message in messages {
        let only_trace_headers = message.content.headers.keys().all(|header| TRACE_HEADERS.contains(&header.as_str()));
        if !only_trace_headers || !before.is_some_and(|before| before.is_alike(message)) {
            write_part(&mut hasher, &without_body(message).encode_to_vec());
        }
        before = only_trace_headers.then_some(message);
        let body = &message.content.body;
        let [length, checksum] = [body.len() as u64, crc32fast::hash(body).into()];
        hasher.write(&(length << 32 | checksum).to_be_bytes());
    }
    hasher.finish().max(1)
}

fn without_body(message: &PublishMessage) -> PublishMessage {
    // Cloning is cheap even for a large message, because the body is reference-counted.
    let mut rest = message.clone();
    rest.content.body = Bytes::new();
    rest.content.header_types.clear();
    // A retry is the same request even if the user's permissions have changed.
    rest.recall_pattern = None;
    for header in TRACE_HEADERS {
        rest.content.headers.remove(header);
    }
    rest
}

/// Hashes an encoded request. Never returns 0.
fn hash_encoded(kind: u8, request: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&[kind]);
    write_part(&mut hasher, request);
    hasher.finish().max(1)
}

/// Hashes a byte string with a length prefix, so that the boundaries between consecutive strings are unambiguous.
fn write_part(hasher: &mut SipHasher13, part: &[u8]) {
    hasher.write(&(part.len() as u64).to_be_bytes());
    hasher.write(part);
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::command::consumer::Lease;
    use crate::command::message::{Content, Publish, Transact};
    use crate::command::mutation::{Mutate, Mutation, Recall};

    fn producer() -> Option<ProducerSequence> {
        Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() })
    }

    fn message(body: &'static str, headers: &[(&str, &str)]) -> PublishMessage {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let content = Content { body: body.into(), headers, ..Content::default() };
        PublishMessage { routing_key: "q".into(), content, ..PublishMessage::default() }
    }

    fn digest(command: Command) -> u64 {
        command.with_digest().producer_mut().map_or(0, |producer| producer.digest)
    }

    fn publish(messages: Vec<PublishMessage>) -> Command {
        Command::Publish(Publish { messages, producer: producer() })
    }

    fn hash_messages(messages: Vec<PublishMessage>) -> u64 {
        digest(publish(messages))
    }

    #[test]
    fn the_digest_of_a_request_is_the_same_in_every_version() {
        let producer = publish(vec![message("b", &[("h", "v")])]).with_digest().producer_mut().cloned().unwrap();
        assert_eq!((producer.digest, producer.digest_rule), (6_714_271_221_886_832_605, 1));
    }

    #[test]
    fn different_requests_have_different_digests() {
        let plain = hash_messages(vec![message("b", &[])]);
        let traced = message("b", &[("traceparent", "00-1"), ("tracestate", "x")]);
        assert_eq!(plain, hash_messages(vec![traced.clone()]));
        let restricted = PublishMessage { recall_pattern: Some("q".into()), ..message("b", &[]) };
        assert_eq!(plain, hash_messages(vec![restricted]));
        let two = hash_messages(vec![message("b", &[]), message("b", &[])]);
        assert_eq!(two, hash_messages(vec![traced.clone(), message("b", &[])]));
        assert_eq!(two, hash_messages(vec![message("b", &[]), traced]));
        let acks = vec![Ack { queue: "q".into(), leases: vec![Lease { sequence: 1, token: 1 }] }];
        let publish = Publish { messages: vec![message("b", &[])], producer: producer() };
        let others = [
            hash_messages(vec![message("c", &[])]),
            hash_messages(vec![message("b", &[("h", "v")])]),
            hash_messages(vec![message("b", &[]), message("b", &[])]),
            hash_messages(vec![PublishMessage { delay_ms: 1, ..message("b", &[]) }]),
            digest(Command::Transact(Transact { acks, publish })),
        ];
        assert!(others.iter().all(|other| *other != plain), "{plain} {others:?}");
    }

    #[test]
    fn the_digest_excludes_the_sequence() {
        let recall = |sequence| {
            let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
            let mutation = Some(Mutation::Recall(Recall {}));
            digest(Command::Mutate(Mutate {
                queue: "q".into(),
                sequences: vec![1],
                producer,
                mutation,
                revoke: false,
                recall_pattern: None,
                ..Default::default()
            }))
        };
        assert_ne!(recall(1), 0);
        assert_eq!(recall(1), recall(2));
    }
}
