//! Golden-file tests for schedules and time zones.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, message, orders};

/// Returns recorded time zone rules, which do not depend on the tzdb version of this build.
fn zone(name: &str) -> TimeZoneRules {
    let written = std::fs::read_to_string(golden::path("tzif.txt")).unwrap();
    let tzif = written.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).unwrap();
    TimeZoneRules { names: vec![name.into()], tzif: golden::unhex(tzif) }
}

/// Returns log entries that update the time zone database twice.
fn tzdb_log() -> Vec<(u64, Vec<Command>)> {
    let cron = Cron { expression: "0 9 * * *".into(), time_zone: "America/Vancouver".into(), grammar: 1 };
    let definition = ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(Pattern::Cron(cron)) },
        misfire_after_ms: 60_000,
        message: message("scheduled"),
        ..ScheduleDefinition::default()
    };
    let declare = DeclareSchedule { schedule: "nine".into(), definition, ..Default::default() };
    let renew = RenewTimeZones {
        tzdb_version: "2026f".into(),
        source: TimeZoneSource::Build.into(),
        zones: vec![zone("UTC"), zone("America/Vancouver")],
        build_tzdb_version: "2026f".into(),
    };
    let load = RenewTimeZones { tzdb_version: "own".into(), source: TimeZoneSource::Loaded.into(), ..renew.clone() };
    vec![
        (START_MS, vec![Command::DeclareSchedule(Box::new(declare))]),
        (START_MS + 1, vec![Command::RenewTimeZones(renew)]),
        (START_MS + 2, vec![Command::RenewTimeZones(load)]),
    ]
}

#[test]
fn tzdb_updates_match_the_recorded_files() {
    check_log("tzdb", tzdb_log());
    let machine = Machine::open(&golden::rows("tzdb")).unwrap();
    assert_eq!((machine.zones().tzdb_version(), machine.zones().zone_count()), ("own", 2));
    // This is 09:00 on 15 January 2027 in Vancouver, which stays at UTC-7 all year in this tzdb version.
    assert_eq!(machine.schedule("nine", 1).unwrap().upcoming, [1_800_028_800_000]);
}

/// Returns a log that replaces a cron schedule after it becomes due but before it fires.
fn cron_log() -> Vec<(u64, Vec<Command>)> {
    let declare = |body: &'static str, version| {
        let cron = Cron::new("0,30 9-17 * * FRI-MON", "Europe/Vienna").unwrap();
        let definition = ScheduleDefinition {
            recurrence: Recurrence { pattern: Some(Pattern::Cron(cron)) },
            start_at_ms: START_MS,
            jitter_ms: 86_400_000,
            misfire_after_ms: 60_000,
            misfires_max: 1,
            message: message(body),
            ..ScheduleDefinition::default()
        };
        Command::DeclareSchedule(Box::new(DeclareSchedule {
            schedule: "cron".into(),
            definition,
            version,
            ..Default::default()
        }))
    };
    vec![(START_MS, vec![declare("old", 0)]), (START_MS + 1_800_000, vec![declare("new", 1)])]
}

#[test]
fn replaced_cron_schedules_match_the_recorded_files() {
    check_log("cron", cron_log());
    let machine = Machine::open(&golden::rows("cron")).unwrap();
    let schedule = machine.schedule("cron", 0).unwrap();
    assert_eq!(schedule.held_due_ms, [START_MS + 1_800_000]);
}

/// Returns a log that declares very expensive schedules. Only one of them can fire per log entry.
fn pending_firings_log() -> Vec<(u64, Vec<Command>)> {
    let settings = QueueSettings { dedupe_window_ms: 60_000, ..QueueSettings::default() };
    let queue = Command::DeclareQueue(DeclareQueue { queue: orders(), settings, ..DeclareQueue::default() });
    let schedule = |name: &str| {
        let recurrence =
            Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 100, anchor_ms: START_MS })) };
        // Publish duplicates, so that only one message is stored and the golden file stays small.
        let message = PublishMessage { dedupe_id: "tick".into(), ..message("tick") };
        let definition = ScheduleDefinition { recurrence, message, misfire_after_ms: 60_000, ..Default::default() };
        Command::DeclareSchedule(Box::new(DeclareSchedule { schedule: name.into(), definition, ..Default::default() }))
    };
    vec![
        (START_MS, vec![queue, schedule("first"), schedule("second"), schedule("third")]),
        (START_MS + 10_000, vec![Command::Release(Release::default())]),
        (START_MS + 10_001, vec![Command::FireSchedules(FireSchedules { turn: 1 })]),
    ]
}

#[test]
fn pending_firings_match_the_recorded_files() {
    check_log("pending_firings", pending_firings_log());
    let machine = Machine::open(&golden::rows("pending_firings")).unwrap();
    let fired = ["first", "second", "third"].map(|name| machine.schedule(name, 0).unwrap().fired);
    assert_eq!((fired, machine.has_schedules_pending()), ([100, 100, 0], true));
}
