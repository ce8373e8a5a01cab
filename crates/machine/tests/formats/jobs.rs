//! Compatibility tests for conflict actions, delivery limits, on-demand delivery, revocation and message history.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::scenario::{START_MS, apply_all, check_log, let_two_minutes_pass, message, orders, tables_of};

const SETTINGS: [&str; 6] =
    ["rate_limit", "concurrency_max", "group_rate_limit", "group_concurrency_max", "round_robin", "history"];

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
    let (queue, consumer_id, rules) = (orders(), "ann".into(), Attach::RULES);
    Command::Attach(Attach {
        queue,
        consumer_id,
        credit: 10,
        attachment: 7,
        rules,
        supports_demand,
        ..Default::default()
    })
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
    let (leases, reason) = (vec![Lease { sequence, token: sequence }], "busy".into());
    Command::Nack(Nack {
        queue: orders(),
        leases,
        reason,
        delay_ms: 500,
        skip_delivery_count: true,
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
fn successors_limits_and_demand_are_compatible() {
    check_log("v0.2/jobs", jobs_log());
    let mut store = golden::rows("v0.2/jobs");
    let mut machine = Machine::open(&store).unwrap();
    let QueueView { counts, totals, .. } = machine.queue("orders").unwrap();
    assert_eq!((counts.leased, counts.ready, totals.replaced, totals.revoked), (2, 3, 1, 1));
    let_two_minutes_pass(&mut machine, &mut store);
    let counts = machine.queue("orders").unwrap().counts;
    assert_eq!((counts.leased, counts.ready), (4, 1), "only the successor must still wait");
}

#[test]
fn history_is_compatible() {
    let start = vec![declare(QueueSettings::default()), attach(false), publish(vec![message("a")]), snooze(1)];
    let mutation = Some(Mutation::Reschedule(Reschedule { delay_ms: 1000, deliver_at_ms: 0 }));
    let postpone = Command::Mutate(Mutate { queue: orders(), sequences: vec![1], mutation, ..Default::default() });
    // Each entry writes one page, and 64 pages get an index row.
    let postponements = (1..=64).map(|after_ms| (START_MS + after_ms, vec![postpone.clone()]));
    check_log("v0.2/history", std::iter::once((START_MS, start)).chain(postponements).collect());
    let store = golden::rows("v0.2/history");
    let events = history(&Machine::open(&store).unwrap(), &store, "a").events;
    assert_eq!((events.len(), events[64].kind(), events[64].reason.as_str()), (67, HistoryEventKind::Snoozed, "busy"));
}

#[test]
fn conflict_actions_demand_and_job_settings_require_format_v0_2() {
    let (all, none) = (limited(), QueueSettings::default);
    let declarations = [
        QueueSettings { rate_limit: all.rate_limit, ..none() },
        QueueSettings { concurrency_max: 1, ..none() },
        QueueSettings { group_rate_limit: all.group_rate_limit, ..none() },
        QueueSettings { group_concurrency_max: 2, ..none() },
        QueueSettings { round_robin: true, ..none() },
        QueueSettings { history: all.history, ..none() },
    ];
    let update = |field: &str| Command::UpdateQueue(UpdateQueue { fields: vec![field.into()], ..Default::default() });
    let batch = Publish { messages: vec![message("a"), replacing("b")], producer: None };
    let definition = ScheduleDefinition { message: replacing("a"), ..Default::default() };
    let others = [
        Command::Publish(batch.clone()),
        Command::Transact(Transact { acks: Vec::new(), publish: batch }),
        Command::DeclareSchedule(Box::new(DeclareSchedule { definition, ..Default::default() })),
        Command::Demand(Demand::default()),
    ];
    for command in declarations.map(declare).into_iter().chain(SETTINGS.map(update)).chain(others) {
        assert!(command.gated_feature().is_some(), "{command:?}");
    }
    for command in [declare(none()), update("work_timeout_ms"), attach(true), revoke("a"), snooze(1)] {
        assert_eq!(command.gated_feature(), None, "{command:?}");
    }
}

#[test]
fn history_demand_and_new_totals_start_only_after_adoption() {
    let [old, mut store] = [false, true].map(|supports_demand| {
        let timed = declare(QueueSettings { work_timeout_ms: 5000, ..QueueSettings::default() });
        let commands =
            [timed, attach(supports_demand), publish(vec![message("a"), message("b")]), snooze(1), revoke("b")];
        apply_all(&[Batch::encode(START_MS, [Command::adopt_format(FORMAT_V0_1)]), Batch::encode(START_MS, commands)])
    });
    assert_eq!(golden::format_rows(&old), golden::format_rows(&store));
    let mut machine = Machine::open(&store).unwrap();
    let totals = machine.queue("orders").unwrap().totals;
    assert_eq!((totals.requeued, totals.recalled, totals.snoozed, totals.revoked), (1, 1, 0, 0));
    assert!(!tables_of(&store).contains(&Table::History) && !history(&machine, &store, "a").enabled);

    machine.apply(&mut store, START_MS + 1, vec![Command::adopt_current_format(), revoke("a")]).unwrap();
    let page = history(&machine, &store, "a");
    assert_eq!((page.events.len(), page.enabled, page.complete, page.since_at_ms), (1, true, false, START_MS + 1));
}

#[test]
fn a_consumer_that_attached_before_adoption_can_enter_on_demand_mode() {
    let announce = Command::Demand(Demand { consumer: 1, attachment: 7, count: 0 });
    let fields = vec!["rate_limit".into()];
    let limit = Command::UpdateQueue(UpdateQueue { queue: orders(), settings: limited(), fields });
    for commands in [vec![announce.clone(), limit.clone()], vec![limit, announce.clone(), announce]] {
        let start = [Command::adopt_format(FORMAT_V0_1), declare(QueueSettings::default()), attach(true)];
        let mut store = apply_all(&[Batch::encode(START_MS, start)]);
        let mut machine = Machine::open(&store).unwrap();
        let mut effects = machine.apply(&mut store, START_MS, commands).unwrap().effects;
        effects.retain(|effect| matches!(effect, Effect::FlowChanged { .. }));
        assert_eq!(effects, [Effect::FlowChanged { consumer: 1, attachment: 7, on_demand: true }]);
        machine.apply(&mut store, START_MS, vec![publish(vec![message("a")])]).unwrap();
        assert_eq!(machine.queue("orders").unwrap().counts.leased, 0);
    }
}
