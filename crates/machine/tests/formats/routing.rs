//! Golden-file tests for exchanges and bindings.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders};

fn full_settings() -> QueueSettings {
    QueueSettings {
        lease_timeout_ms: 30_000,
        attempts_max: 4,
        default_delay_ms: 0,
        message_ttl_ms: 3_600_000,
        idle_ttl_ms: 7_200_000,
        messages_max: 1_000,
        bytes_max: 1_000_000,
        overflow: Overflow::DeadLetterHead.into(),
        dead_letter: Some(DeadLetter { exchange: "events".into(), routing_key: Some("dead.orders".into()) }),
        priority_max: Some(10),
        dedupe_window_ms: 60_000,
        single_active_consumer: false,
        paused: false,
        backoff: Some(Backoff {
            kind: BackoffKind::Exponential.into(),
            base_ms: 100,
            cap_ms: 10_000,
            jitter_percent: 10,
        }),
        aging_ms: 5_000,
        work_timeout_ms: 0,
        auto_delete: false,
        idle_discards: false,
        limits_ready: false,
        ready_bytes_max: 0,
        ..QueueSettings::default()
    }
}

fn declarations() -> Vec<Command> {
    let queue = |queue: &str, settings| DeclareQueue { queue: queue.into(), settings, ..Default::default() };
    let plain = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
    let exchange = |exchange: &str, kind: ExchangeKind, alternate: &str| {
        let exchange = exchange.into();
        let alternate = alternate.into();
        Command::DeclareExchange(DeclareExchange { exchange, kind: kind.into(), alternate, ..Default::default() })
    };
    let bind = |exchange: &str, destination: &str, routing_key: &str, kind: DestinationKind| Binding {
        header_types: Default::default(),
        exchange: exchange.into(),
        destination_kind: kind.into(),
        destination: destination.into(),
        routing_key: routing_key.into(),
        headers: [("region".to_owned(), "eu".to_owned())].into(),
        match_any: true,
        declared_with: String::new(),
    };
    let unbound = bind("events", "copies", "x", DestinationKind::Queue);
    vec![
        Command::DeclareQueue(queue("orders", full_settings())),
        Command::DeclareQueue(queue("copies", plain)),
        exchange("events", ExchangeKind::Topic, "rest"),
        exchange("rest", ExchangeKind::Headers, ""),
        exchange("gone", ExchangeKind::Fanout, ""),
        Command::Bind(bind("events", "orders", "order.#", DestinationKind::Queue)),
        Command::Bind(bind("events", "copies", "#", DestinationKind::Queue)),
        Command::Bind(bind("events", "rest", "rest.*", DestinationKind::Exchange)),
        Command::Bind(unbound.clone()),
        Command::Unbind(Unbind { binding: unbound }),
        Command::DeleteExchange(DeleteExchange { exchange: "gone".into(), if_unused: true, if_empty: false }),
    ]
}

fn schedules() -> Vec<Command> {
    let declare = |schedule: &str, pattern| {
        let definition = ScheduleDefinition {
            recurrence: Recurrence { pattern: Some(pattern) },
            start_at_ms: START_MS,
            end_at_ms: START_MS + 86_400_000,
            jitter_ms: 1_000,
            misfire_after_ms: 60_000,
            misfires_max: 2,
            message: PublishMessage { immediate: true, ..message("scheduled") },
            ..ScheduleDefinition::default()
        };
        Command::DeclareSchedule(Box::new(DeclareSchedule {
            schedule: schedule.into(),
            definition,
            version: 1,
            ..Default::default()
        }))
    };
    let cron = Cron { expression: "*/5 * * * *".into(), time_zone: "Europe/Vienna".into(), grammar: 1 };
    let control = |control: ScheduleControl| {
        Command::ControlSchedule(ControlSchedule { schedule: "cron".into(), control: control.into() })
    };
    vec![
        declare("cron", Pattern::Cron(cron)),
        declare("interval", Pattern::Interval(Interval { every_ms: 60_000, anchor_ms: START_MS })),
        declare("dates", Pattern::Dates(Dates { at_ms: vec![START_MS + 1_000_000] })),
        control(ScheduleControl::Trigger),
        control(ScheduleControl::Pause),
        control(ScheduleControl::Resume),
        Command::DeleteSchedule(DeleteSchedule { schedule: "dates".into() }),
    ]
}

/// Returns a log that combines routing with ordering groups, transactions, schedules and mutations.
fn routing_log() -> Vec<(u64, Vec<Command>)> {
    let producer = |sequence| Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    let grouped = |body| PublishMessage { group: "customer-7".into(), ..message(body) };
    let routed = PublishMessage {
        exchange: "events".into(),
        routing_key: "order.new".into(),
        mandatory: true,
        dedupe_id: "order-17".into(),
        ..message("routed")
    };
    let unroutable = PublishMessage { exchange: "rest".into(), ..message("unroutable") };
    let messages = vec![
        routed,
        unroutable,
        grouped("first"),
        grouped("second"),
        grouped("third"),
        PublishMessage { delay_ms: 60_000, ..message("delayed") },
        PublishMessage { delay_ms: 70_000, ..message("later") },
        PublishMessage { delay_ms: 80_000, ..message("recalled") },
    ];
    let reschedule = Mutation::Reschedule(Reschedule { delay_ms: 90_000, due_at_ms: 0 });
    let update = QueueSettings { paused: true, ..full_settings() };
    let filter = Filter {
        scheduled: true,
        headers: [("trace".to_owned(), "1".to_owned())].into(),
        due_from_ms: START_MS,
        due_before_ms: START_MS + 75_000,
        priority_min: 0,
        priority_max: Some(9),
        ..Filter::default()
    };
    let expire = Some(Mutation::ExpireNow(ExpireNow {}));
    let attach = Attach {
        queue: "copies".into(),
        consumer_id: "worker".into(),
        credit: 1,
        session_timeout_ms: 10_000,
        holding: Vec::new(),
        attachment: 7,
        ..Default::default()
    };
    let receive = Receive { queue: orders(), messages_max: 2, lease_timeout_ms: 0, bytes_max: 0 };
    // These are the leases on the routed message and on the first message of the ordering group.
    let routed = Lease { sequence: 1, token: 2 };
    let first = Lease { sequence: 3, token: 3 };
    let transact = Transact {
        acks: vec![Ack { queue: orders(), leases: vec![first] }],
        publish: Publish { messages: vec![message("answer")], producer: producer(2) },
    };
    let reject = Nack { queue: orders(), leases: vec![routed], reject: true, ..Nack::default() };
    vec![
        (START_MS, declarations()),
        (START_MS + 1, vec![Command::Attach(attach)]),
        (START_MS + 2, vec![Command::Publish(Publish { messages, producer: producer(1) })]),
        (START_MS + 3, vec![Command::Receive(receive)]),
        (START_MS + 4, vec![Command::Transact(transact)]),
        (START_MS + 5, vec![Command::Nack(reject)]),
        (START_MS + 6, schedules()),
        (
            START_MS + 7,
            vec![
                Command::Mutate(Mutate {
                    queue: orders(),
                    sequences: vec![6, 99],
                    revoke: true,
                    mutation: Some(reschedule),
                    producer: None,
                    recall_pattern: None,
                    ..Default::default()
                }),
                Command::MutateById(MutateById {
                    queue: orders(),
                    message_id: "recalled".into(),
                    revoke: false,
                    after: 0,
                    mutation: Some(Mutation::Recall(Recall {})),
                    producer: None,
                    recall_pattern: None,
                    ..Default::default()
                }),
                Command::MutateMatching(MutateMatching {
                    queue: orders(),
                    filter,
                    revoke: false,
                    cursor: Bytes::new(),
                    mutation: expire,
                    recall_pattern: None,
                    ..Default::default()
                }),
            ],
        ),
        (
            START_MS + 8,
            vec![Command::UpdateQueue(UpdateQueue {
                queue: orders(),
                settings: update,
                fields: vec!["paused".into(), "aging_ms".into()],
            })],
        ),
    ]
}

#[test]
fn routed_messages_match_the_recorded_files() {
    check_log("routing", routing_log());
    let mut store = golden::rows("routing");
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.exchanges("", None, 10).len(), 2);
    assert_eq!(machine.schedules("", None, 10).len(), 2);
    assert_eq!(machine.bindings(Some("events"), 0).unwrap().count(), 3);
    let_two_minutes_pass(&mut machine, &mut store);
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.scheduled, counts.leased), (0, 0));
    // The schedule is due for the second time, but has not fired yet because of jitter.
    assert_eq!(machine.schedule("interval", 0).unwrap().fired, 1);
}

/// Returns a log of publish commands that use additional routing keys and an explicit target queue.
fn overrides_log() -> Vec<(u64, Vec<Command>)> {
    let declare = |queue: &str| {
        let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..DeclareQueue::default() })
    };
    let aimed = |body, additional_keys, queue: &str| PublishMessage {
        routing_override: Some(Box::new(RoutingOverride { additional_keys, queue: queue.into() })),
        ..message(body)
    };
    let twice = aimed("first", vec!["copies".into()], "");
    let moved =
        PublishMessage { exchange: "events".into(), routing_key: "order".into(), ..aimed("second", vec![], "copies") };
    let exchange = DeclareExchange { exchange: "events".into(), auto_delete: true, ..DeclareExchange::default() };
    vec![
        (START_MS, vec![declare(&orders()), declare("copies"), Command::DeclareExchange(exchange)]),
        (START_MS + 1, vec![Command::Publish(Publish { messages: vec![twice, moved], producer: None })]),
    ]
}

#[test]
fn routing_overrides_match_the_recorded_files() {
    check_log("routing_overrides", overrides_log());
    let store = golden::rows("routing_overrides");
    let machine = Machine::open(&store).unwrap();
    let ready = |queue| machine.queue(queue).unwrap().counts.ready;
    assert_eq!((ready("orders"), ready("copies")), (1, 2));
    assert!(machine.exchange("events").unwrap().auto_delete);
}

/// Returns a log that uses delayed and internal exchanges, typed headers and an exclusively owned queue.
fn delayed_exchange_log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, ready_bytes_max: 1000, ..QueueSettings::default() };
    let queue = DeclareQueue {
        queue: orders(),
        settings,
        declared_with: "durable=true".into(),
        version: 2,
        forbidden: vec![dwell_machine::DeclareAction::Divert.into()],
        owner: String::new(),
    };
    let exchange = |name: &str| DeclareExchange {
        exchange: name.into(),
        kind: ExchangeKind::Headers.into(),
        ..Default::default()
    };
    let later = DeclareExchange { routes_when_due: true, declared_with: "durable=false".into(), ..exchange("later") };
    let inner = DeclareExchange { internal: true, ..exchange("inner") };
    let headers = [("size".to_owned(), "5".to_owned())];
    let header_types = [("size".to_owned(), HeaderType::Integer.into())];
    let binding = Binding {
        exchange: "later".into(),
        destination: orders(),
        headers: headers.clone().into(),
        header_types: header_types.clone().into(),
        ..Binding::default()
    };
    let exclusive_owner = Attach {
        queue: orders(),
        consumer_id: "k".into(),
        session_timeout_ms: 9000,
        attachment: 1,
        exclusive_owner: true,
        ..Attach::default()
    };
    let publish = |exchange: &str, delay_ms, sequence| {
        let content = Content {
            headers: headers.clone().into(),
            header_types: header_types.clone().into(),
            ..message("tea").content
        };
        let routing_override =
            Some(Box::new(RoutingOverride { additional_keys: vec!["copy".into()], queue: String::new() }));
        let messages = vec![PublishMessage {
            exchange: exchange.into(),
            content,
            delay_ms,
            routing_override,
            ..PublishMessage::default()
        }];
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        Command::Publish(Publish { messages, producer })
    };
    let declarations = [Command::DeclareQueue(queue), Command::DeclareExchange(later), Command::DeclareExchange(inner)];
    vec![
        (
            START_MS,
            declarations.into_iter().chain([Command::Bind(binding), Command::Attach(exclusive_owner)]).collect(),
        ),
        (START_MS + 1, vec![publish("later", 10, 1), publish("later", 5000, 2), publish("inner", 0, 3)]),
        (START_MS + 20, vec![Command::Release(Release::default())]),
    ]
}

#[test]
fn delayed_exchanges_match_the_recorded_files() {
    check_log("delayed_exchange", delayed_exchange_log());
    let mut store = golden::rows("delayed_exchange");
    let mut machine = Machine::open(&store).unwrap();
    let queue = machine.queue(&orders()).unwrap();
    assert_eq!((queue.counts.ready, queue.consumers, queue.exclusive_owner), (1, 0, Some(ExclusiveOwner::Attached)));
    assert!(machine.exchange("inner").unwrap().internal);
    machine.apply(&mut store, START_MS + 6000, vec![Command::Release(Release::default())]).unwrap();
    assert_eq!(machine.queue(&orders()).unwrap().counts.ready, 2);
    assert_eq!(machine.queue("later@delayed").unwrap().totals.routed, 2);
}
