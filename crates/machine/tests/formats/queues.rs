//! Golden-file tests for queues and the basic message lifecycle.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders, tables_of};

/// Returns a log that publishes, delivers and settles messages.
fn basic_log() -> Vec<(u64, Vec<Command>)> {
    let queue = || "orders".to_owned();
    let settings = QueueSettings { lease_timeout_ms: 30_000, attempts_max: 4, ..QueueSettings::default() };
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let messages = vec![
        message("first"),
        message("second"),
        PublishMessage { delay_ms: 5_000, ttl_ms: 1_000, ..message("delayed") },
        PublishMessage { due_at_ms: START_MS + 60_000, priority: 9, ..message("dated") },
        PublishMessage { expires_at_ms: START_MS + 90_000, ..message("expiring") },
        message("last"),
    ];
    let attach = Attach {
        queue: queue(),
        consumer_id: "worker".into(),
        credit: 1,
        session_timeout_ms: 10_000,
        holding: vec![Lease { sequence: 99, token: 99 }],
        attachment: 7,
        ..Default::default()
    };
    let first = vec![Lease { sequence: 1, token: 1 }];
    let second = vec![Lease { sequence: 2, token: 2 }];
    let third = vec![Lease { sequence: 5, token: 3 }];
    vec![
        (
            START_MS,
            vec![Command::DeclareQueue(DeclareQueue {
                queue: queue(),
                settings: settings.clone(),
                ..Default::default()
            })],
        ),
        (START_MS, vec![Command::DeclareQueue(DeclareQueue { queue: "gone".into(), settings, ..Default::default() })]),
        (START_MS + 1, vec![Command::Publish(Publish { messages, producer })]),
        (START_MS + 2, vec![Command::Attach(attach)]),
        (START_MS + 3, vec![Command::Extend(Extend { queue: queue(), leases: first.clone(), lease_timeout_ms: 400 })]),
        (START_MS + 4, vec![Command::Ack(Ack { queue: queue(), leases: first })]),
        (START_MS + 5, vec![Command::SetCredit(SetCredit { consumer: 1, attachment: 7, credit: 2, cancel: false })]),
        (
            START_MS + 6,
            vec![Command::Nack(Nack { queue: queue(), leases: second, delay_ms: 7_000, ..Nack::default() })],
        ),
        (START_MS + 7, vec![Command::Ack(Ack { queue: queue(), leases: third })]),
        (
            START_MS + 8,
            vec![Command::Receive(Receive { queue: queue(), messages_max: 1, lease_timeout_ms: 900, bytes_max: 0 })],
        ),
        (START_MS + 9, vec![Command::DetachAll(DetachAll {})]),
        (
            START_MS + 10,
            vec![Command::Detach(Detach {
                consumer: 1,
                attachment: 7,
                close: false,
                in_order: false,
                started: None,
                unsent: 0,
            })],
        ),
        (
            START_MS + 11,
            vec![Command::DeleteQueue(DeleteQueue {
                queue: "gone".into(),
                if_empty: true,
                if_unused: true,
                ..Default::default()
            })],
        ),
        (
            START_MS + 5_500,
            vec![
                Command::Release(Release::default()),
                Command::Publish(Publish { messages: vec![message("x")], producer: None }),
            ],
        ),
    ]
}

#[test]
fn the_basic_lifecycle_matches_the_recorded_files() {
    check_log("basic", basic_log());
    let mut store = golden::rows("basic");
    let mut machine = Machine::open(&store).unwrap();
    let counts = machine.queue("orders").unwrap().counts;
    assert!(counts.scheduled > 0 && counts.leased > 0 && counts.ready > 0, "{counts:?}");
    let forecast = machine.forecast(&store, "orders", START_MS, &[120_000]).unwrap().unwrap();
    assert_eq!(forecast.due[0].messages, counts.scheduled);
    let browse = Browse {
        queue: "orders".into(),
        state: MessageState::Scheduled,
        filter: Filter::default(),
        cursor: Bytes::new(),
        limit: 100,
        with_bodies: true,
    };
    let scheduled = machine.browse(&store, &browse);
    assert_eq!(scheduled.unwrap().unwrap().messages.len() as u64, counts.scheduled);

    let_two_minutes_pass(&mut machine, &mut store);
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.scheduled, counts.leased), (0, 0));
    assert!(counts.ready > 0);
    assert!(!tables_of(&store).contains(&Table::DueCounts), "no scheduled messages must remain");
    // The producer's state expires after a day.
    machine.apply(&mut store, START_MS + 2 * 86_400_000, vec![Command::Release(Release::default())]).unwrap();
    assert!(!tables_of(&store).contains(&Table::Producers));
}

/// Returns a log that uses the AMQP-specific queue, message and nack options.
fn amqp_options_log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings {
        lease_timeout_ms: 30_000,
        idle_ttl_ms: 60_000,
        auto_delete: true,
        idle_discards: true,
        limits_ready: true,
        ..QueueSettings::default()
    };
    let mut with_properties = message("first");
    with_properties.content.properties = vec![0x10, 0, 2];
    let nowhere = PublishMessage { routing_key: "nowhere".into(), independent: true, ..message("second") };
    let leases = vec![Lease { sequence: 1, token: 1 }];
    vec![
        (START_MS, vec![Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() })]),
        (START_MS + 1, vec![Command::Publish(Publish { messages: vec![with_properties, nowhere], producer: None })]),
        (START_MS + 2, vec![Command::Receive(Receive { queue: orders(), messages_max: 1, ..Receive::default() })]),
        (
            START_MS + 3,
            vec![Command::Nack(Nack { queue: orders(), leases, skip_attempt_count: true, ..Nack::default() })],
        ),
    ]
}

#[test]
fn amqp_options_match_the_recorded_files() {
    check_log("amqp_options", amqp_options_log());
    let store = golden::rows("amqp_options");
    let machine = Machine::open(&store).unwrap();
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.ready, counts.leased), (1, 0));
}

/// Returns a log that redeclares an updated queue, imports a password and attaches an exclusive consumer.
fn imports_log() -> Vec<(u64, Vec<Command>)> {
    let declare = |messages_max| {
        let settings = QueueSettings { lease_timeout_ms: 30_000, messages_max, ..QueueSettings::default() };
        Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() })
    };
    let settings = QueueSettings { messages_max: 7, ..QueueSettings::default() };
    let update = UpdateQueue { queue: orders(), settings, fields: vec!["messages_max".to_owned()] };
    let user = PutUser {
        user: "ada".to_owned(),
        password_hash: Some("rabbitmq:c2FsdA==:$argon2id$hash".to_owned()),
        ..PutUser::default()
    };
    let attach = Attach {
        queue: orders(),
        consumer_id: "ann".to_owned(),
        credit: 5,
        session_timeout_ms: 60_000,
        attachment: 1,
        priority: -3,
        exclusive: true,
        ..Attach::default()
    };
    vec![
        (START_MS, vec![declare(5)]),
        (START_MS + 1, vec![Command::UpdateQueue(update)]),
        (START_MS + 2, vec![declare(5), Command::PutUser(user), Command::Attach(attach)]),
    ]
}

#[test]
fn imported_definitions_match_the_recorded_files() {
    check_log("imports", imports_log());
    let mut store = golden::rows("imports");
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.queue("orders").unwrap().settings.messages_max, 7);
    // Declaring the queue with its original settings still succeeds.
    let again = imports_log().swap_remove(0).1;
    let applied = machine.apply(&mut store, START_MS + 3, again).unwrap();
    assert_eq!(applied.replies, [Reply::QueueDeclared { created: false }]);
}

#[test]
fn eviction_under_a_byte_limit_matches_the_recorded_files() {
    let settings = QueueSettings { bytes_max: 30, overflow: Overflow::DropHead.into(), ..QueueSettings::default() };
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() });
    let delayed = PublishMessage { delay_ms: 1000, ..message("delayed") };
    let messages = vec![delayed, message("a"), message("b"), message("does not fit"), message("fits")];
    let publish = Command::Publish(Publish { messages, producer: None });
    check_log("eviction", vec![(START_MS, vec![declare, publish])]);
    let totals = Machine::open(&golden::rows("eviction")).unwrap().queue("orders").unwrap().totals;
    assert_eq!((totals.refused, totals.overflowed), (1, 1));
}

#[test]
fn a_push_queue_and_a_pinned_command_match_the_recorded_files() {
    let with_secret = |key: u8| {
        let push = PushSettings {
            url: "https://example.com/hook".into(),
            concurrency: 4,
            timeout_ms: 5_000,
            format: PushFormat::Envelope.into(),
            retry_after_max_ms: 60_000,
            secret: Some(PushSecret { key: vec![key; 24] }),
            keep_previous_secret: true,
            owner: "ann".into(),
            ..PushSettings::default()
        };
        QueueSettings { lease_timeout_ms: 30_000, push: Some(Box::new(push)), ..QueueSettings::default() }
    };
    let receive = Command::Receive(Receive { queue: orders(), messages_max: 1, ..Default::default() });
    let commands = vec![
        Command::DeclareQueue(DeclareQueue { queue: orders(), settings: with_secret(1), ..Default::default() }),
        Command::UpdateQueue(UpdateQueue { queue: orders(), settings: with_secret(2), fields: vec!["push".into()] }),
        Command::Publish(Publish { messages: vec![message("a"), message("b")], producer: None }),
        receive.clone().pinned_to(Some(1)),
        receive.pinned_to(Some(9)),
    ];
    check_log("push", vec![(START_MS, commands)]);
    assert_eq!(Machine::open(&golden::rows("push")).unwrap().push_queues()[0].secrets.len(), 2);
}

#[test]
fn push_credentials_match_the_recorded_files() {
    let headers = [("authorization".to_owned(), "Bearer token".to_owned())].into();
    let push = PushSettings {
        url: format!("https://example.com/hook{}", dwell_machine::HIDDEN_QUERY),
        headers: vec!["authorization".into()],
        message_headers: vec!["x-tenant".into()],
        default_secret: Some(PushSecret { key: vec![1; 24] }),
        credentials: Some(dwell_machine::EndpointCredentials { query: "key=1".into(), headers }),
        ..PushSettings::default()
    };
    let settings = QueueSettings { push: Some(Box::new(push)), ..QueueSettings::default() };
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..Default::default() });
    check_log("push-credentials", vec![(START_MS, vec![declare])]);
    let queue = Machine::open(&golden::rows("push-credentials")).unwrap().push_queues().remove(0);
    assert_eq!(queue.credentials.query, "key=1");
    assert_eq!(queue.credentials.headers["authorization"], "Bearer token");
}

#[test]
fn a_held_push_queue_matches_the_recorded_files() {
    let url = "https://example.com/hook";
    let push = PushSettings { url: url.into(), retry_after_max_ms: 60_000, ..PushSettings::default() };
    let settings = QueueSettings { push: Some(Box::new(push)), ..QueueSettings::default() };
    let commands = vec![
        Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..Default::default() }),
        Command::HoldPush(dwell_machine::HoldPush { queue_id: 1, url: url.into(), delay_ms: 5_000, credentials: None }),
    ];
    check_log("push-hold", vec![(START_MS, commands)]);
    assert_eq!(Machine::open(&golden::rows("push-hold")).unwrap().push_queues()[0].held_until_ms, START_MS + 5_000);
}
