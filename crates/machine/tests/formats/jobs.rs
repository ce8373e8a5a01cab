//! Golden-file tests for conflict actions, delivery limits, on-demand delivery, revocation and message history.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders};

fn limited() -> QueueSettings {
    QueueSettings {
        rate_limit: Some(RateLimit { count: 1, interval_ms: 1000, burst: 3 }),
        concurrency_max: 10,
        group_rate_limit: Some(RateLimit { count: 1, interval_ms: 5000, burst: 3 }),
        group_concurrency_max: 3,
        round_robin: true,
        history: Some(HistorySettings {
            disabled: false,
            retention_ms: 600_000,
            bytes_max: 65_536,
            all_messages: true,
        }),
        ..QueueSettings::default()
    }
}

fn declare(settings: QueueSettings) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..Default::default() })
}

fn attach(supports_demand: bool) -> Command {
    let queue = orders();
    let consumer_id = "ann".into();
    Command::Attach(Attach { queue, consumer_id, credit: 10, attachment: 7, supports_demand, ..Default::default() })
}

fn replacing(id: &'static str) -> PublishMessage {
    let on_conflict = Some(OnConflict { action: ConflictAction::Replace.into(), max_wait_ms: 1000 });
    PublishMessage { on_conflict, ..message(id) }
}

fn publish(messages: Vec<PublishMessage>) -> Command {
    Command::Publish(Publish { messages, producer: None })
}

fn revoke(id: &str) -> Command {
    let mutation = Some(Mutation::Recall(Recall {}));
    Command::MutateById(MutateById {
        queue: orders(),
        message_id: id.into(),
        revoke: true,
        mutation,
        ..Default::default()
    })
}

fn snooze(sequence: u64) -> Command {
    let leases = vec![Lease { sequence, token: sequence }];
    let error = "busy".into();
    Command::Nack(Nack {
        queue: orders(),
        leases,
        error,
        delay_ms: 500,
        skip_attempt_count: true,
        ..Default::default()
    })
}

fn history(machine: &Machine, store: &MemoryStore, id: &str) -> HistoryPage {
    machine.history(store, "orders", HistorySubject::MessageId(id), None).unwrap().unwrap()
}

/// Returns a log that leaves a successor, a held replacement, a throttled backlog and unused demand.
fn jobs_log() -> Vec<(u64, Vec<Command>)> {
    let grouped = ["b", "c", "d", "e"].map(|id| PublishMessage { group: "g".into(), ..message(id) });
    let kind = ExchangeKind::Fanout.into();
    let exchange = DeclareExchange { exchange: "later".into(), kind, routes_when_due: true, ..Default::default() };
    let held = PublishMessage { exchange: "later".into(), delay_ms: 1000, ..replacing("held") };
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let messages = vec![replacing("a"), replacing("a"), held.clone()];
    vec![
        (START_MS, vec![declare(limited()), Command::DeclareExchange(exchange), attach(true)]),
        (START_MS + 1, vec![publish(vec![message("a"), held]), publish(grouped.into())]),
        (START_MS + 2, vec![Command::Demand(Demand { consumer: 1, attachment: 7, count: 5 })]),
        (START_MS + 3, vec![Command::Publish(Publish { messages, producer }).with_digest(), revoke("b")]),
    ]
}

#[test]
fn successors_limits_and_demand_match_the_recorded_files() {
    check_log("jobs", jobs_log());
    let mut store = golden::rows("jobs");
    let mut machine = Machine::open(&store).unwrap();
    let QueueView { counts, totals, .. } = machine.queue("orders").unwrap();
    assert_eq!((counts.leased, counts.ready, totals.replaced, totals.revoked), (2, 3, 1, 1));
    let_two_minutes_pass(&mut machine, &mut store);
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.leased, counts.ready), (4, 1), "only the successor must still wait");
}

#[test]
fn history_matches_the_recorded_files() {
    let start = vec![declare(QueueSettings::default()), attach(false), publish(vec![message("a")]), snooze(1)];
    let mutation = Some(Mutation::Reschedule(Reschedule { delay_ms: 1000, due_at_ms: 0 }));
    let postpone = Command::Mutate(Mutate { queue: orders(), sequences: vec![1], mutation, ..Default::default() });
    // Each entry writes one page, and 64 pages get an index row.
    let postponements = (1..=64).map(|after_ms| (START_MS + after_ms, vec![postpone.clone()]));
    check_log("history", std::iter::once((START_MS, start)).chain(postponements).collect());
    let store = golden::rows("history");
    let events = history(&Machine::open(&store).unwrap(), &store, "a").events;
    assert_eq!((events.len(), events[64].kind(), events[64].error.as_str()), (67, HistoryEventKind::Snoozed, "busy"));
}

#[test]
fn forgotten_history_matches_the_recorded_files() {
    let messages = publish(["a", "b", "c"].map(message).into());
    let forget = ForgetHistory { queue: orders(), sequences: vec![2], message_id: "a".into(), before: Some(1) };
    let start = vec![declare(QueueSettings::default()), attach(false), messages, snooze(1)];
    check_log("forgotten", vec![(START_MS, start), (START_MS + 1, vec![Command::ForgetHistory(forget)])]);
    let store = golden::rows("forgotten");
    let machine = Machine::open(&store).unwrap();
    assert_eq!(["a", "b", "c"].map(|id| history(&machine, &store, id).events.len()), [0, 0, 2]);
}

#[test]
fn suspects_and_failed_messages_match_the_recorded_files() {
    let failed = Some(FailedSettings { discard: false, retention_ms: 600_000, bytes_max: 65_536 });
    let settings = QueueSettings { attempts_max: 1, failed, ..QueueSettings::default() };
    let nack = |sequence, abandoned| {
        let leases = vec![Lease { sequence, token: sequence }];
        Command::Nack(Nack { queue: orders(), leases, abandoned, ..Default::default() })
    };
    let messages = publish(["a", "b", "c"].map(message).into());
    check_log("failed", vec![(START_MS, vec![declare(settings), attach(false), messages, nack(1, 0), nack(2, 2)])]);
    let queue = Machine::open(&golden::rows("failed")).unwrap().queue("orders").unwrap();
    assert_eq!((queue.counts.failed, queue.has_suspect), (1, true));
}
