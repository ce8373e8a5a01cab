//! Golden-file tests for idempotent producers.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, message, orders};

/// Returns a log of idempotent publishes and mutations that covers every way in which a message can be removed.
fn outcomes_log() -> Vec<(u64, Vec<Command>)> {
    let failed = Some(FailedSettings { discard: true, ..FailedSettings::default() });
    let settings =
        QueueSettings { lease_timeout_ms: 30_000, dedupe_window_ms: 60_000, failed, ..QueueSettings::default() };
    let number = |sequence| Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    let publish = |sequence, messages| Command::Publish(Publish { messages, producer: number(sequence) }).with_digest();
    let delayed = |body| PublishMessage { delay_ms: 60_000, ..message(body) };
    let messages = vec![
        PublishMessage { dedupe_id: "once".into(), ..delayed("recalled") },
        PublishMessage { dedupe_id: "alone".into(), unique: true, ..delayed("unique") },
        PublishMessage { dedupe_id: "known".into(), ..delayed("known") },
        message("acknowledged"),
        delayed("expired"),
        message("rejected"),
    ];
    let again = PublishMessage { dedupe_id: "known".into(), ..delayed("again") };
    let recall = Mutate {
        queue: orders(),
        sequences: vec![1, 99],
        revoke: true,
        mutation: Some(Mutation::Recall(Recall {})),
        producer: number(2),
        recall_pattern: None,
        ..Default::default()
    };
    let expire = MutateById {
        queue: orders(),
        message_id: "expired".into(),
        revoke: false,
        after: 0,
        mutation: Some(Mutation::ExpireNow(ExpireNow {})),
        producer: number(3),
        recall_pattern: None,
        ..Default::default()
    };
    let lease = |sequence, token| vec![Lease { sequence, token }];
    vec![
        (START_MS, vec![Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..Default::default() })]),
        (START_MS + 1, vec![publish(1, messages)]),
        (START_MS + 2, vec![Command::Mutate(recall).with_digest(), Command::MutateById(expire).with_digest()]),
        (
            START_MS + 3,
            vec![Command::Receive(Receive { queue: orders(), messages_max: 2, lease_timeout_ms: 0, bytes_max: 0 })],
        ),
        (
            START_MS + 4,
            vec![
                Command::Ack(Ack { queue: orders(), leases: lease(4, 1) }),
                Command::Nack(Nack { queue: orders(), leases: lease(6, 2), reject: true, ..Nack::default() }),
            ],
        ),
        (START_MS + 5, vec![publish(4, vec![again])]),
    ]
}

#[test]
fn outcomes_match_the_recorded_files() {
    check_log("outcomes", outcomes_log());
    let mut store = golden::rows("outcomes");
    let mut machine = Machine::open(&store).unwrap();
    let producer = machine.producer(&store, "p").unwrap().unwrap();
    assert_eq!((producer.last_sequence, producer.oldest_sequence), (4, 1));
    // The replies to the producer's requests are retained, but the deduplication IDs of recalled messages are not.
    let mut last = outcomes_log();
    let again = last[2].1.clone();
    let recall = Mutation::Recall(Recall {});
    let sequences = vec![1, 2, 4, 5, 6];
    let second_recall = Mutate {
        queue: orders(),
        sequences,
        revoke: false,
        mutation: Some(recall),
        producer: None,
        recall_pattern: None,
        ..Default::default()
    };
    let once = PublishMessage { dedupe_id: "once".into(), ..message("once") };
    let alone = PublishMessage { dedupe_id: "alone".into(), unique: true, ..message("alone") };
    let publish = Publish { messages: vec![once, alone], producer: None };
    let other = std::mem::take(&mut last[5].1);
    let commands = again.into_iter().chain([Command::Mutate(second_recall), Command::Publish(publish)]).chain(other);
    let replies = machine.apply(&mut store, START_MS + 6, commands.collect()).unwrap().replies;
    use MutationOutcome::{Acknowledged, Discarded, Done, Expired, Recalled, Unknown};
    let mutated = |outcomes: &[(u64, MutationOutcome)], duplicate| Reply::Mutated {
        held: Vec::new(),
        outcomes: outcomes.to_vec(),
        due_at_ms: 0,
        has_more: false,
        duplicate,
    };
    assert_eq!(replies[0], mutated(&[(1, Done), (99, Unknown)], true));
    assert_eq!(replies[1], mutated(&[(5, Done)], true));
    let ended = [(1, Recalled), (2, Done), (4, Acknowledged), (5, Expired), (6, Discarded)];
    assert_eq!(replies[2], mutated(&ended, false));
    let stored = [7, 8].map(|sequence| PublishResult::Stored { sequence }).to_vec();
    assert_eq!(replies[3], Reply::Published { results: stored, due_times_ms: Vec::new(), duplicate: false });
    let copy = RoutedCopy { queue: orders(), sequence: 3, first: Some(OriginalState::Scheduled), conflict: None };
    assert_eq!(
        replies[4],
        Reply::Published {
            results: vec![PublishResult::Routed(vec![copy])],
            due_times_ms: Vec::new(),
            duplicate: true
        }
    );
}

/// Returns a log that publishes and acknowledges messages with common field values, to exercise the compact encoding.
fn compact_log() -> Vec<(u64, Vec<Command>)> {
    let plain = |body: &'static str| {
        let content = Content { body: body.into(), content_type: "text/plain".into(), ..Content::default() };
        PublishMessage { routing_key: orders(), content, ..PublishMessage::default() }
    };
    let publish = |sequence, messages| {
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        Publish { messages, producer }
    };
    let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
    let messages = vec![plain("first"), plain("second"), plain("third"), message("other")];
    let ack = |leases: &[(u64, u64)]| {
        let leases = leases.iter().map(|(sequence, token)| Lease { sequence: *sequence, token: *token });
        Ack { queue: orders(), leases: leases.collect() }
    };
    let acks = vec![ack(&[(4, 4)])];
    let transact = Transact { acks, publish: publish(2, vec![plain("fourth"), plain("fifth")]) };
    vec![
        (START_MS, vec![Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() })]),
        (START_MS + 1, vec![Command::Publish(publish(1, messages)).with_digest()]),
        (START_MS + 2, vec![Command::Receive(Receive { queue: orders(), messages_max: 4, ..Receive::default() })]),
        (START_MS + 3, vec![Command::Ack(ack(&[(2, 2), (1, 1)])), Command::Transact(transact).with_digest()]),
    ]
}

#[test]
fn the_compact_encoding_matches_the_recorded_files() {
    check_log("compact", compact_log());
    let mut store = golden::rows("compact");
    let mut machine = Machine::open(&store).unwrap();
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.ready, counts.leased), (2, 1));
    let again = compact_log()[1].1.clone();
    // Two request digests are compared only if they were computed by the same version of the algorithm.
    let mut by_another_rule = again[0].clone();
    if let Command::Publish(Publish { producer: Some(producer), .. }) = &mut by_another_rule {
        producer.digest = 7;
        producer.digest_rule = 0;
    }
    let mut other = again[0].clone();
    if let Command::Publish(publish) = &mut other {
        publish.messages[1].content.body = "2nd".into();
    }
    let commands = vec![again[0].clone(), by_another_rule, other.with_digest()];
    let replies = machine.apply(&mut store, START_MS + 4, commands).unwrap().replies;
    assert!(replies[..2].iter().all(|reply| matches!(reply, Reply::Published { duplicate: true, .. })), "{replies:?}");
    assert_eq!(replies[2], Reply::Refused(Refusal::SequenceReused { producer_id: "p".into(), sequence: 1 }));
}

#[test]
fn an_ended_producer_matches_the_recorded_files() {
    let producer =
        ProducerSequence { producer_id: "p".into(), sequence: 1, close_on_error: true, ..Default::default() };
    let publish = Command::Publish(Publish { messages: vec![message("to no queue")], producer: Some(producer) });
    check_log("ended_producer", vec![(START_MS, vec![publish])]);
    let store = golden::rows("ended_producer");
    assert!(Machine::open(&store).unwrap().producer(&store, "p").unwrap().unwrap().has_ended);
}

#[test]
fn a_durable_producer_matches_the_recorded_files() {
    let store_position = |id: &str, sequence, previous: &'static str, position: &'static str| {
        let producer_id = id.into();
        let position = position.into();
        let previous_position = previous.into();
        let producer = ProducerSequence { producer_id, sequence, position, previous_position, ..Default::default() };
        let publish = Publish { messages: Vec::new(), producer: Some(producer) };
        Command::Transact(Transact { acks: Vec::new(), publish }).with_digest()
    };
    let commands = vec![
        store_position("kept", 1, "", "a"),
        store_position("kept", 2, "a", "b"),
        store_position("deleted", 1, "", "a"),
        Command::DeleteProducer(DeleteProducer { producer_id: "deleted".into() }),
    ];
    check_log("durable_producer", vec![(START_MS, commands)]);
    let store = golden::rows("durable_producer");
    let machine = Machine::open(&store).unwrap();
    assert_eq!(machine.producer(&store, "kept").unwrap().unwrap().position, "b");
    assert_eq!(machine.producer(&store, "deleted").unwrap(), None);
}
