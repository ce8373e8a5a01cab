//! What a wrong clock left behind in version 3, and its cure by setting machine time.

use dwell_machine::*;

use crate::{START_MS, check_log, golden, message, orders, tables_of};

/// How far a wrong clock was ahead.
const AHEAD_MS: u64 = 400 * 86_400_000;

/// What the build of command format 3 did with a clock that was 400 days ahead for a moment: machine time stands there
/// since.
fn log_poisoned() -> Vec<(u64, Vec<Command>)> {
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
    let schedule =
        DeclareSchedule { schedule: "hourly".into(), definition, replace: false, rules: 0, ..Default::default() };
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
        rules: 0,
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
        (START_MS + AHEAD_MS, vec![Command::Release(Release {})]),
        (START_MS + 1_000, vec![declare("spare", idle), Command::Receive(receive), Command::Attach(attach)]),
        (START_MS + 1_000, vec![publish(PublishMessage { dedupe_id: "once".into(), ..message("first") }, 1)]),
        (START_MS + 1_000, vec![publish(PublishMessage { delay_ms: 5_000, ..message("late") }, 2)]),
        (
            START_MS + 1_000,
            vec![Command::Detach(Detach { consumer: 1, attachment: 7, close: false, in_order: false, begun: None })],
        ),
    ]
}

/// Sends pulses at a time until nothing is due any more.
fn settle(machine: &mut Machine, store: &mut MemoryStore, at_ms: u64) {
    for _ in 0..10 {
        machine.apply(store, at_ms, vec![Command::Release(Release {})]).unwrap();
    }
    assert!(machine.next_wake_ms().is_none_or(|wake_ms| wake_ms > at_ms), "{:?}", machine.next_wake_ms());
}

/// Machine time is set back, and what takes a while takes no longer than that.
fn cure(mut store: MemoryStore) {
    let mut machine = Machine::open(&store).unwrap();
    let now_ms = START_MS + 2_000;
    settle(&mut machine, &mut store, now_ms);
    assert_eq!(machine.now_ms(), START_MS + AHEAD_MS, "a right clock alone does not help");

    let set = SetMachineTime { at_ms: now_ms, expected_now_ms: machine.now_ms(), expected_settings: 0 };
    let replies = machine.apply(&mut store, now_ms, vec![Command::SetMachineTime(set)]).unwrap().replies;
    assert!(
        matches!(
            replies[0],
            Reply::MachineTimeSet(TimeSet { leases: 2, sessions: 1, dedupe_ids: 1, schedules: 1, .. })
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
    assert_eq!(machine.queue("orders").unwrap().totals.deduplicated, 1, "the window is open still");
    settle(&mut machine, &mut store, now_ms + 100);
    assert_eq!(counts(&machine), (before.0, before.1 + 1, before.2), "a delay of 100 ms is over after 100 ms");
    settle(&mut machine, &mut store, now_ms + 29_999);
    settle(&mut machine, &mut store, now_ms + 30_000);
    assert_eq!(counts(&machine), (before.0, before.1 + 3, 0), "leases of 30 s are over after 30 s, a session before");
    settle(&mut machine, &mut store, now_ms + 500_000);
    assert!(machine.queue("spare").is_none(), "the idle queue is gone");
    let fired = machine.schedule("hourly", 0).unwrap().fired;
    // The first hour fired when time was wrong, the second did not.
    settle(&mut machine, &mut store, START_MS + 7_199_999);
    assert_eq!(machine.schedule("hourly", 0).unwrap().fired, fired);
    settle(&mut machine, &mut store, START_MS + 7_200_000);
    assert_eq!(machine.schedule("hourly", 0).unwrap().fired, fired + 1, "{:?}", machine.schedule("hourly", 3));
    // Nothing is left of the producer a day after it was heard of.
    settle(&mut machine, &mut store, now_ms + 86_400_000);
    assert!(!tables_of(&store).contains(&Table::Producers));
    assert!(!tables_of(&store).contains(&Table::Dedupe));
}

#[test]
fn rows_that_a_wrong_clock_has_moved_ahead_are_cured_by_setting_machine_time() {
    check_log("log-v3-poisoned.txt", "rows-v3-poisoned.txt", log_poisoned());
    cure(golden::rows("rows-v3-poisoned.txt"));
}

#[test]
fn a_cluster_restored_from_such_rows_is_cured_alike() {
    let mut store = golden::rows("rows-v3-poisoned.txt");
    found_anew(&mut store, 9, [1, 2, 3].into(), &[].into()).unwrap();
    cure(store);
}

/// The command that came with version 4, and with it a table.
fn log_v4() -> Vec<(u64, Vec<Command>)> {
    let set = |at_ms, expected_now_ms, expected_settings| {
        Command::SetMachineTime(SetMachineTime { at_ms, expected_now_ms, expected_settings })
    };
    let mut log = log_poisoned();
    let dedupe = PublishMessage { dedupe_id: "twice".into(), ..message("second") };
    log.extend([
        (START_MS + 2_000, vec![set(START_MS + 2_000, START_MS + AHEAD_MS, 0)]),
        (START_MS + 2_000, vec![Command::Publish(Publish { messages: vec![dedupe], producer: None })]),
        (START_MS + 2_000, vec![Command::Release(Release {})]),
        (START_MS + 2_000, vec![set(START_MS + 1_500, START_MS + 2_000, 1)]),
    ]);
    log
}

#[test]
fn a_log_of_version_4_is_read_and_leads_to_the_rows_of_version_4() {
    check_log("log-v4.txt", "rows-v4.txt", log_v4());
    let store = golden::rows("rows-v4.txt");
    assert!(tables_of(&store).contains(&Table::Windows), "a table without a row is not held to its format");
    let machine = Machine::open(&store).unwrap();
    assert_eq!((machine.now_ms(), machine.time_settings()), (START_MS + 1_500, 2));
}
