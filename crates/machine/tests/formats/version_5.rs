//! What came with version 5: leases that last, tries, reasons of dead letters, and outcomes that are remembered.

use bytes::Bytes;
use dwell_machine::*;

use crate::{START_MS, check_log, golden, let_two_minutes_pass, message, orders, tables_of};

/// What came with version 5: consumers that keep their leases.
fn log_v5_leases() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, work_timeout_ms: 5_000, ..QueueSettings::default() };
    let bounded = DeclareQueue { queue: "bounded".into(), settings, ..Default::default() };
    let unbounded = DeclareQueue { queue: orders(), settings: QueueSettings::default(), ..Default::default() };
    let attach = |queue: &str, consumer_id: &str, attachment| {
        Command::Attach(Attach {
            queue: queue.into(),
            consumer_id: consumer_id.into(),
            credit: 1,
            session_timeout_ms: 20_000,
            holding: Vec::new(),
            attachment,
            rules: Attach::RULES,
            ..Default::default()
        })
    };
    let publish = |queue: &str| {
        let messages = vec![PublishMessage { routing_key: queue.into(), ..message("work") }];
        Command::Publish(Publish { messages, producer: None })
    };
    vec![
        (START_MS, vec![Command::DeclareQueue(bounded), Command::DeclareQueue(unbounded)]),
        (START_MS + 1, vec![attach("bounded", "ann", 7), attach("orders", "bob", 8), attach("orders", "cid", 9)]),
        (START_MS + 2, vec![publish("bounded"), publish("orders"), publish("orders")]),
        (
            START_MS + 3,
            vec![Command::Detach(Detach { consumer: 3, attachment: 9, close: false, in_order: true, begun: None })],
        ),
    ]
}

/// What came with version 5 about tries: consumers that tell what they have begun, and what comes back from a death.
fn log_v5_tries() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, delivery_limit: 3, ..QueueSettings::default() };
    let once = QueueSettings { delivery_limit: QueueSettings::TRIED_ONCE, ..settings.clone() };
    let declare = |queue: &str, settings| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
    };
    let attach = |consumer_id: &str, attachment| {
        Command::Attach(Attach {
            queue: orders(),
            consumer_id: consumer_id.into(),
            credit: 10,
            session_timeout_ms: 1_000,
            holding: Vec::new(),
            attachment,
            rules: Attach::RULES,
            ..Default::default()
        })
    };
    let annotated = |body| {
        let mut message = message(body);
        message.content.headers.insert("note".into(), "x".repeat(2_000));
        message
    };
    let messages = vec![message("first"), message("second"), message("third"), annotated("fourth")];
    let detach = Detach { consumer: 1, attachment: 7, close: false, in_order: false, begun: Some(1) };
    vec![
        (START_MS, vec![declare("orders", settings), declare("once", once)]),
        (START_MS + 1, vec![attach("ann", 7), Command::Publish(Publish { messages, producer: None })]),
        (START_MS + 2, vec![Command::Detach(detach.clone())]),
        // The first two have been tried, and the first of them is with bob, alone.
        (START_MS + 1_002, vec![Command::Release(Release {}), attach("bob", 8)]),
        (START_MS + 1_003, vec![attach("cid", 9)]),
        (START_MS + 1_004, vec![Command::Detach(Detach { consumer: 3, attachment: 9, begun: Some(0), ..detach })]),
    ]
}

/// What came with version 5 of dead letters: the reason of a rejection, and the way back.
fn log_v5_letters() -> Vec<(u64, Vec<Command>)> {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    let settings = QueueSettings { idle_ttl_ms: 60_000, dead_letter, ..QueueSettings::default() };
    let declare = |queue: &str, settings| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
    };
    let messages = vec![message("first"), PublishMessage { priority: 1, ..message("second") }];
    let receive = Receive { queue: orders(), messages_max: 2, lease_timeout_ms: 1_000, bytes_max: 0 };
    let leases = vec![Lease { sequence: 2, token: 1 }, Lease { sequence: 1, token: 2 }];
    let reject = Nack { queue: orders(), leases, reject: true, reason: "no order in it".into(), ..Nack::default() };
    let filter = Filter { ready: true, priority_min: 1, ..Filter::default() };
    let redrive = RedriveMatching { queue: "dead".into(), filter, cursor: Bytes::new(), to: orders() };
    vec![
        (START_MS, vec![declare("orders", settings), declare("dead", QueueSettings::default())]),
        (START_MS + 1, vec![Command::Publish(Publish { messages, producer: None })]),
        (START_MS + 2, vec![Command::Receive(receive), Command::Nack(reject)]),
        (START_MS + 3, vec![Command::RedriveMatching(redrive)]),
    ]
}

/// What came with version 5: numbered revisions, digests, unique messages, and a table of endings.
fn outcomes_v5() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, dedupe_window_ms: 60_000, ..QueueSettings::default() };
    let number = |sequence| Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    let publish =
        |sequence, messages| Command::Publish(Publish { messages, producer: number(sequence) }).with_digest(5);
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
    let recall = Revise {
        queue: orders(),
        sequences: vec![1, 99],
        revoke: true,
        revision: Some(Revision::Recall(Recall {})),
        producer: number(2),
    };
    let expire = ReviseById {
        queue: orders(),
        message_id: "expired".into(),
        revoke: false,
        after: 0,
        revision: Some(Revision::ExpireNow(ExpireNow {})),
        producer: number(3),
    };
    let lease = |sequence, token| vec![Lease { sequence, token }];
    vec![
        (START_MS, vec![Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..Default::default() })]),
        (START_MS, vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 5 })]),
        (START_MS + 1, vec![publish(1, messages)]),
        (START_MS + 2, vec![Command::Revise(recall).with_digest(5), Command::ReviseById(expire).with_digest(5)]),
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
fn outcomes_of_version_5_are_read_and_lead_to_the_rows_of_version_5() {
    check_log("log-v5-outcomes.txt", "rows-v5-outcomes.txt", outcomes_v5());
    let mut store = golden::rows("rows-v5-outcomes.txt");
    assert!(tables_of(&store).contains(&Table::Endings), "a table without a row is not held to its format");
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.command_format_applied(), 5);
    let producer = machine.producer(&store, "p").unwrap().unwrap();
    assert_eq!((producer.last_sequence, producer.oldest_sequence), (4, 1));
    // What was done is remembered, and what a recall forgot is not.
    let mut last = outcomes_v5();
    let again = last[3].1.clone();
    let recall = Revision::Recall(Recall {});
    let sequences = vec![1, 2, 4, 5, 6];
    let anew = Revise { queue: orders(), sequences, revoke: false, revision: Some(recall), producer: None };
    let once = PublishMessage { dedupe_id: "once".into(), ..message("once") };
    let alone = PublishMessage { dedupe_id: "alone".into(), unique: true, ..message("alone") };
    let publish = Publish { messages: vec![once, alone], producer: None };
    let other = std::mem::take(&mut last[6].1);
    let commands = again.into_iter().chain([Command::Revise(anew), Command::Publish(publish)]).chain(other);
    let replies = machine.apply(&mut store, START_MS + 6, commands.collect()).unwrap().replies;
    use RevisionOutcome::{Acknowledged, Discarded, Done, Expired, Recalled, Unknown};
    let revised = |outcomes: &[(u64, RevisionOutcome)], duplicate| Reply::Revised {
        outcomes: outcomes.to_vec(),
        has_more: false,
        duplicate,
    };
    assert_eq!(replies[0], revised(&[(1, Done), (99, Unknown)], true));
    assert_eq!(replies[1], revised(&[(5, Done)], true));
    let ended = [(1, Recalled), (2, Done), (4, Acknowledged), (5, Expired), (6, Discarded)];
    assert_eq!(replies[2], revised(&ended, false));
    let stored = [7, 8].map(|sequence| PublishResult::Stored { sequence }).to_vec();
    assert_eq!(replies[3], Reply::Published { results: stored, duplicate: false });
    let copy = RoutedCopy { queue: orders(), sequence: 3, first: Some(FirstState::Scheduled) };
    assert_eq!(replies[4], Reply::Published { results: vec![PublishResult::Routed(vec![copy])], duplicate: true });
}

#[test]
fn leases_of_version_5_are_read_and_lead_to_the_rows_of_version_5() {
    check_log("log-v5-leases.txt", "rows-v5-leases.txt", log_v5_leases());
    let mut store = golden::rows("rows-v5-leases.txt");
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.command_format_applied(), 5);
    let_two_minutes_pass(&mut machine, &mut store);
    let leased = |queue: &str| machine.queue(queue).unwrap().counts.leased;
    assert_eq!((leased("bounded"), leased("orders")), (1, 1), "ann has her message again, and bob has his still");
    let bounded = machine.queue("bounded").unwrap().totals;
    assert_eq!((bounded.returned, bounded.delivered), (1, 2));
}

#[test]
fn tries_of_version_5_are_read_and_lead_to_the_rows_of_version_5() {
    check_log("log-v5-tries.txt", "rows-v5-tries.txt", log_v5_tries());
    let mut store = golden::rows("rows-v5-tries.txt");
    let mut machine = Machine::open(&store).unwrap();
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.ready, counts.leased), (2, 2), "bob and cid have one each, and the others wait behind");
    // What cid had comes back, and who asks for all gets it alone.
    let later = START_MS + 3_000;
    machine.apply(&mut store, later, vec![Command::Release(Release {})]).unwrap();
    let receive = Receive { queue: orders(), messages_max: 10, lease_timeout_ms: 0, bytes_max: 0 };
    let replies = machine.apply(&mut store, later, vec![Command::Receive(receive)]).unwrap().replies;
    let Reply::Received { deliveries, .. } = &replies[0] else { panic!("{replies:?}") };
    assert_eq!(deliveries.iter().map(|at| (at.sequence, at.delivery_count)).collect::<Vec<_>>(), [(2, 2)]);
}

#[test]
fn dead_letters_of_version_5_are_read_and_lead_to_the_rows_of_version_5() {
    check_log("log-v5-letters.txt", "rows-v5-letters.txt", log_v5_letters());
    let mut store = golden::rows("rows-v5-letters.txt");
    let mut machine = Machine::open(&store).unwrap();
    let letter = machine.message(&store, "dead", 4).unwrap().unwrap().record;
    assert_eq!(letter.deaths[0].explanation, "no order in it");
    let_two_minutes_pass(&mut machine, &mut store);
    let redriven = machine.message(&store, "orders", 5).unwrap().unwrap().record;
    assert!(redriven.deaths[0].redriven, "it is there still, and its queue with it");
}
