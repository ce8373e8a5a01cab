//! Golden-file tests for consumers and leases.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders};

/// Returns a log that leases messages from two queues, only one of which sets `work_timeout_ms`.
fn leases_log() -> Vec<(u64, Vec<Command>)> {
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
            vec![Command::Detach(Detach {
                consumer: 3,
                attachment: 9,
                close: false,
                in_order: true,
                started: None,
                unsent: 0,
            })],
        ),
    ]
}

#[test]
fn leases_match_the_recorded_files() {
    check_log("leases", leases_log());
    let mut store = golden::rows("leases");
    let mut machine = Machine::open(&store).unwrap();
    let_two_minutes_pass(&mut machine, &mut store);
    let leased = |queue: &str| machine.queue(queue).unwrap().counts.leased;
    assert_eq!((leased("bounded"), leased("orders")), (1, 1), "ann must get a redelivery; bob must keep his lease");
    let bounded = machine.queue("bounded").unwrap().totals;
    assert_eq!((bounded.returned, bounded.delivered), (1, 2));
}

/// Returns a log in which a consumer starts processing only some of its messages before its session expires.
fn delivery_counts_log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, attempts_max: 4, ..QueueSettings::default() };
    let once = QueueSettings { attempts_max: 1, ..settings.clone() };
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
            ..Default::default()
        })
    };
    let annotated = |body| {
        let mut message = message(body);
        message.content.headers.insert("note".into(), "x".repeat(2_000));
        message
    };
    let messages = vec![message("first"), message("second"), message("third"), annotated("fourth")];
    let detach = Detach { consumer: 1, attachment: 7, close: false, in_order: false, started: Some(1), unsent: 0 };
    vec![
        (START_MS, vec![declare("orders", settings), declare("once", once)]),
        (START_MS + 1, vec![attach("ann", 7), Command::Publish(Publish { messages, producer: None })]),
        (START_MS + 2, vec![Command::Detach(detach.clone())]),
        // The first two messages have each used one delivery attempt. The first is a suspected poison message, so it is
        // the only message delivered to consumer `bob`.
        (START_MS + 1_002, vec![Command::Release(Release::default()), attach("bob", 8)]),
        (START_MS + 1_003, vec![attach("cid", 9)]),
        (START_MS + 1_004, vec![Command::Detach(Detach { consumer: 3, attachment: 9, started: Some(0), ..detach })]),
    ]
}

#[test]
fn delivery_counts_match_the_recorded_files() {
    check_log("delivery_counts", delivery_counts_log());
    let mut store = golden::rows("delivery_counts");
    let mut machine = Machine::open(&store).unwrap();
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.ready, counts.leased), (2, 2), "bob and cid must each hold one isolated message");
    // When consumer `cid`'s session expires, its leased message is requeued. A receive request then returns only that
    // message.
    let later = START_MS + 3_000;
    machine.apply(&mut store, later, vec![Command::Release(Release::default())]).unwrap();
    let receive = Receive { queue: orders(), messages_max: 10, lease_timeout_ms: 0, bytes_max: 0 };
    let replies = machine.apply(&mut store, later, vec![Command::Receive(receive)]).unwrap().replies;
    let Reply::Received { deliveries, .. } = &replies[0] else { panic!("{replies:?}") };
    assert_eq!(deliveries.iter().map(|at| (at.sequence, at.delivery_count)).collect::<Vec<_>>(), [(2, 2)]);
}
