//! Golden-file tests for correcting cluster time after a clock error.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, message, orders, tables_of};

/// The simulated clock error: 400 days ahead of real time.
const AHEAD_MS: u64 = 400 * 86_400_000;

/// Returns a log in which one entry advances cluster time by 400 days.
fn clock_ahead_log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { lease_timeout_ms: 30_000, dedupe_window_ms: 60_000, ..QueueSettings::default() };
    let declare = |queue: &str, settings| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
    };
    let idle = QueueSettings { idle_ttl_ms: 500_000, ..settings.clone() };
    let definition = ScheduleDefinition {
        recurrence: Recurrence {
            pattern: Some(Pattern::Interval(Interval { every_ms: 3_600_000, anchor_ms: START_MS })),
        },
        misfire_after_ms: 60_000,
        misfires_max: 1,
        message: message("hourly"),
        ..ScheduleDefinition::default()
    };
    let schedule = DeclareSchedule { schedule: "hourly".into(), definition, ..Default::default() };
    let producer = |sequence| Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    let publish = |message: PublishMessage, sequence| {
        Command::Publish(Publish { messages: vec![message], producer: producer(sequence) })
    };
    let attach = Attach {
        queue: orders(),
        consumer_id: "worker".into(),
        credit: 1,
        session_timeout_ms: 20_000,
        holding: Vec::new(),
        attachment: 7,
        ..Default::default()
    };
    let receive = Receive { queue: orders(), messages_max: 1, lease_timeout_ms: 0, bytes_max: 0 };
    vec![
        (
            START_MS,
            vec![
                declare("orders", settings),
                declare("spare", idle.clone()),
                Command::DeclareSchedule(Box::new(schedule)),
            ],
        ),
        (START_MS, vec![publish(PublishMessage { delay_ms: 60_000, ..message("early") }, 1)]),
        (START_MS + AHEAD_MS, vec![Command::Release(Release::default())]),
        (START_MS + 1_000, vec![declare("spare", idle), Command::Receive(receive), Command::Attach(attach)]),
        (START_MS + 1_000, vec![publish(PublishMessage { dedupe_id: "once".into(), ..message("first") }, 1)]),
        (START_MS + 1_000, vec![publish(PublishMessage { delay_ms: 5_000, ..message("late") }, 2)]),
        (
            START_MS + 1_000,
            vec![Command::Detach(Detach {
                consumer: 1,
                attachment: 7,
                close: false,
                in_order: false,
                started: None,
                unsent: 0,
            })],
        ),
    ]
}

/// Applies timer ticks at `at_ms` and checks that nothing remains due.
fn settle(machine: &mut Machine, store: &mut MemoryStore, at_ms: u64) {
    for _ in 0..10 {
        machine.apply(store, at_ms, vec![Command::Release(Release::default())]).unwrap();
    }
    assert!(machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > at_ms), "{:?}", machine.next_wake_ms());
}

/// Sets cluster time back and checks that delays, leases and timeouts keep their durations.
fn check_correction(mut store: MemoryStore) {
    let mut machine = Machine::open(&store).unwrap();
    let now_ms = START_MS + 2_000;
    settle(&mut machine, &mut store, now_ms);
    assert_eq!(machine.now_ms(), START_MS + AHEAD_MS, "a correct clock must not move cluster time back");

    let set = SetClusterTime { at_ms: now_ms, expected_now_ms: machine.now_ms(), expected_epoch: 0 };
    let replies = machine.apply(&mut store, now_ms, vec![Command::SetClusterTime(set)]).unwrap().replies;
    assert!(
        matches!(
            replies[0],
            Reply::ClusterTimeSet(TimeSet { leases: 2, sessions: 1, dedupe_ids: 1, schedules: 1, .. })
        ),
        "{replies:?}"
    );
    settle(&mut machine, &mut store, now_ms);
    let counts = |machine: &Machine| {
        let counts = machine.queue("orders").unwrap().counts;
        (counts.scheduled, counts.ready, counts.leased)
    };
    let before = counts(&machine);
    let prompt = PublishMessage { delay_ms: 100, ..message("prompt") };
    let again = PublishMessage { dedupe_id: "once".into(), ..message("again") };
    let messages = vec![prompt, again];
    machine.apply(&mut store, now_ms, vec![Command::Publish(Publish { messages, producer: None })]).unwrap();
    assert_eq!(machine.queue("orders").unwrap().totals.deduplicated, 1, "the dedupe window must still be open");
    settle(&mut machine, &mut store, now_ms + 100);
    assert_eq!(counts(&machine), (before.0, before.1 + 1, before.2), "a 100 ms delay must end after 100 ms");
    settle(&mut machine, &mut store, now_ms + 29_999);
    settle(&mut machine, &mut store, now_ms + 30_000);
    assert_eq!(counts(&machine), (before.0, before.1 + 3, 0), "the session and all leases must end within 30 s");
    settle(&mut machine, &mut store, now_ms + 500_000);
    assert!(machine.queue("spare").is_none(), "the idle queue must be deleted");
    let fired = machine.schedule("hourly", 0).unwrap().fired;
    // The schedule's first firing already happened while the clock was wrong, so it must not be repeated.
    settle(&mut machine, &mut store, START_MS + 7_199_999);
    assert_eq!(machine.schedule("hourly", 0).unwrap().fired, fired);
    settle(&mut machine, &mut store, START_MS + 7_200_000);
    assert_eq!(machine.schedule("hourly", 0).unwrap().fired, fired + 1, "{:?}", machine.schedule("hourly", 3));
    // The producer's state expires a day after its last request.
    settle(&mut machine, &mut store, now_ms + 86_400_000);
    assert!(!tables_of(&store).contains(&Table::Producers));
    assert!(!tables_of(&store).contains(&Table::Dedupe));
}

#[test]
fn a_clock_that_is_ahead_matches_the_recorded_files() {
    check_log("clock_ahead", clock_ahead_log());
    check_correction(golden::rows("clock_ahead"));
}

#[test]
fn a_restored_state_that_is_ahead_can_be_corrected() {
    let mut store = golden::rows("clock_ahead");
    rebootstrap(&mut store, COMMAND_FORMAT, 0, 9, [1, 2, 3].into(), &[].into()).unwrap();
    let mut machine = Machine::open(&store).unwrap();
    let now_ms = START_MS + 2_000;
    let set = SetClusterTime { at_ms: now_ms, expected_now_ms: START_MS + AHEAD_MS, expected_epoch: 0 };
    machine.apply(&mut store, now_ms, vec![Command::SetClusterTime(set)]).unwrap();
    settle(&mut machine, &mut store, now_ms);
    assert_eq!((machine.now_ms(), machine.queue("orders").unwrap().counts.leased), (now_ms, 0));
}

/// Returns `clock_ahead_log()`, extended with two commands that set cluster time back.
fn clock_corrected_log() -> Vec<(u64, Vec<Command>)> {
    let set = |at_ms, expected_now_ms, expected_epoch| {
        Command::SetClusterTime(SetClusterTime { at_ms, expected_now_ms, expected_epoch })
    };
    let mut log = clock_ahead_log();
    let dedupe = PublishMessage { dedupe_id: "twice".into(), ..message("second") };
    log.extend([
        (START_MS + 2_000, vec![set(START_MS + 2_000, START_MS + AHEAD_MS, 0)]),
        (START_MS + 2_000, vec![Command::Publish(Publish { messages: vec![dedupe], producer: None })]),
        (START_MS + 2_000, vec![Command::Release(Release::default())]),
        (START_MS + 2_000, vec![set(START_MS + 1_500, START_MS + 2_000, 1)]),
    ]);
    log
}

#[test]
fn time_corrections_match_the_recorded_files() {
    check_log("clock_corrected", clock_corrected_log());
    let store = golden::rows("clock_corrected");
    let machine = Machine::open(&store).unwrap();
    assert_eq!((machine.now_ms(), machine.time_changes()), (START_MS + 1_500, 2));
}

#[test]
fn rows_on_both_sides_of_the_watermark_match_the_recorded_files() {
    let publish = |bodies: &[&'static str]| {
        let messages = bodies.iter().map(|body| PublishMessage { delay_ms: 100, ..message(body) }).collect();
        Command::Publish(Publish { messages, producer: None })
    };
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), ..Default::default() });
    let receive = Command::Receive(Receive { queue: orders(), messages_max: 2, lease_timeout_ms: 9000, bytes_max: 0 });
    let ack = Command::Ack(Ack { queue: orders(), leases: vec![Lease { sequence: 1, token: 1 }] });
    let set = SetClusterTime { at_ms: START_MS - 1000, expected_now_ms: START_MS + 100, expected_epoch: 0 };
    let log = vec![
        (START_MS, vec![declare, publish(&["acknowledged", "leased", "ready"])]),
        (START_MS + 100, vec![Command::Release(Release::default()), receive, ack]),
        (START_MS + 100, vec![Command::SetClusterTime(set), publish(&["overdue"])]),
    ];
    check_log("watermark", log);
}
