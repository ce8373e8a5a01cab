//! Tests updates of the replicated time zone database.

use bytes::Bytes;
use dwell_machine::*;

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The start time of the tests, 2026-12-01T00:00:00Z. At this time, Vancouver's offset is UTC-8 in tzdb 2025b but UTC-7
/// in the bundled version.
const START_MS: u64 = 1_796_083_200_000;
/// The timestamp for 09:00 Vancouver time on the start date, according to tzdb 2025b. `NINE_MS` is the same local time
/// according to the bundled tzdb version.
const NINE_BEFORE_MS: u64 = START_MS + 17 * HOUR_MS;
const NINE_MS: u64 = START_MS + 16 * HOUR_MS;

/// A state machine replica under test.
#[derive(Debug)]
struct Node {
    machine: Machine,
    store: MemoryStore,
}

impl Node {
    fn new() -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store };
        let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
        node.apply(START_MS, Command::DeclareQueue(DeclareQueue { queue: "q".into(), settings, ..Default::default() }));
        node
    }

    /// Returns a new replica built from a snapshot of this one.
    fn copy(&self) -> Node {
        let store = self.store.clone();
        Node { machine: Machine::open(&store).unwrap(), store }
    }

    fn apply(&mut self, at_ms: u64, command: Command) -> Reply {
        self.machine.apply(&mut self.store, at_ms, vec![command]).unwrap().replies.remove(0)
    }

    fn declare(&mut self, schedule: &str, expression: &str, time_zone: &str, change: impl Fn(&mut ScheduleDefinition)) {
        let mut definition = definition(expression, time_zone);
        change(&mut definition);
        let declare = DeclareSchedule { schedule: schedule.into(), definition, ..Default::default() };
        let reply = self.apply(self.machine.now_ms(), Command::DeclareSchedule(Box::new(declare)));
        assert_eq!(reply, Reply::ScheduleDeclared { created: true });
    }

    fn release(&mut self, at_ms: u64) {
        self.apply(at_ms, Command::Release(Release::default()));
    }

    fn next(&self, schedule: &str) -> u64 {
        self.machine.schedule(schedule, 1).unwrap().upcoming[0]
    }

    fn fired(&self, schedule: &str) -> u64 {
        self.machine.schedule(schedule, 0).unwrap().fired
    }
}

fn definition(expression: &str, time_zone: &str) -> ScheduleDefinition {
    let cron = Cron::new(expression, time_zone).unwrap();
    let content = Content { body: Bytes::from_static(b"x"), ..Content::default() };
    ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(Pattern::Cron(cron)) },
        misfire_after_ms: 60_000,
        message: PublishMessage { routing_key: "q".into(), content, ..PublishMessage::default() },
        ..ScheduleDefinition::default()
    }
}

fn by_build() -> Command {
    Command::RenewTimeZones(bundled_tzdb_update())
}

fn loaded(tzdb_version: &str) -> RenewTimeZones {
    RenewTimeZones { tzdb_version: tzdb_version.into(), source: TimeZoneSource::Loaded.into(), ..bundled_tzdb_update() }
}

fn moved(schedule: &str, before_ms: u64, after_ms: u64) -> MovedSchedule {
    MovedSchedule { schedule: schedule.into(), before_ms, after_ms }
}

#[test]
fn a_tzdb_update_moves_only_schedules_in_changed_time_zones() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    node.declare("vienna", "0 9 * * *", "Europe/Vienna", |_| {});
    node.declare("hourly", "0 * * * *", "America/Vancouver", |_| {});
    assert_eq!((node.machine.zones().tzdb_version(), node.next("vancouver")), ("2025b", NINE_BEFORE_MS));
    let reply = node.apply(START_MS + 1, by_build());
    let list = vec![moved("vancouver", NINE_BEFORE_MS, NINE_MS)];
    assert_eq!(
        reply,
        Reply::TimeZonesRenewed { previous_tzdb_version: "2025b".into(), moved_count: 1, moved: list.clone() }
    );
    let view = node.machine.time_zones_view();
    assert_eq!((view.tzdb_version.as_str(), view.source), (build_tzdb_version(), Some(TimeZoneSource::Build)));
    assert_eq!((view.renewed_at_ms, view.previous_tzdb_version.as_str(), view.moved), (START_MS + 1, "2025b", list));
    assert_eq!((node.next("vancouver"), node.next("vienna")), (NINE_MS, START_MS + 8 * HOUR_MS));
    // The schedule fires once, at 09:00 according to the new time zone rules. It must not fire again when it is 09:00
    // according to the old rules.
    node.release(NINE_MS);
    assert_eq!(node.fired("vancouver"), 1);
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_replica_built_from_a_snapshot_computes_the_same_due_times() {
    let mut node = Node::new();
    node.declare("vancouver", "*/7 8-10 * * *", "America/Vancouver", |definition| {
        definition.jitter_ms = 100_000;
        definition.misfires_max = 1000;
    });
    let mut before = node.copy();
    for each in [&mut node, &mut before] {
        each.apply(START_MS + 1, by_build());
    }
    let mut after = node.copy();
    for hour in 1..60 {
        for each in [&mut node, &mut before, &mut after] {
            each.release(START_MS + hour * HOUR_MS / 2);
        }
        assert!(node.store == before.store && node.store == after.store, "hour {hour}");
    }
    assert!(node.fired("vancouver") > 10);
    assert_eq!(after.machine.time_zones_view(), node.machine.time_zones_view());
}

#[test]
fn a_firing_delayed_by_jitter_survives_a_tzdb_update() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |definition| {
        definition.jitter_ms = HOUR_MS;
        definition.misfires_max = 1;
    });
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (0, NINE_BEFORE_MS));
    let reply = node.apply(NINE_BEFORE_MS + 1, by_build());
    assert!(matches!(reply, Reply::TimeZonesRenewed { moved_count: 0, .. }), "{reply:?}");
    node.release(NINE_BEFORE_MS + HOUR_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_firing_skipped_by_a_tzdb_update_counts_as_missed() {
    let mut node = Node::new();
    node.declare("skips", "0 9 * * *", "America/Vancouver", |_| {});
    node.declare("catches-up", "0 9 * * *", "America/Vancouver", |definition| definition.misfires_max = 1);
    let half_past = NINE_MS + HOUR_MS / 2;
    let reply = node.apply(half_past, by_build());
    let list = ["catches-up", "skips"].map(|name| moved(name, NINE_BEFORE_MS, NINE_MS)).into();
    assert_eq!(reply, Reply::TimeZonesRenewed { previous_tzdb_version: "2025b".into(), moved_count: 2, moved: list });
    assert!(node.machine.next_wake_ms().unwrap() <= half_past + 1);
    node.release(half_past + 1);
    let skipped = node.machine.schedule("skips", 0).unwrap();
    assert_eq!((skipped.fired, skipped.history[0].due_ms, skipped.history[0].skipped), (0, NINE_MS, true));
    assert_eq!((node.fired("catches-up"), node.next("catches-up")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_tzdb_update_does_not_repeat_a_firing() {
    let mut node = Node::new();
    node.apply(START_MS, by_build());
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    node.release(NINE_MS);
    assert_eq!(node.fired("vancouver"), 1);
    // Revert to the old time zone rules. This sets local time back to 08:00, so 09:00 occurs a second time.
    let original = rules_of_2025b();
    let reply = node.apply(NINE_MS + 1, Command::RenewTimeZones(RenewTimeZones { zones: original, ..loaded("2025b") }));
    assert!(matches!(reply, Reply::TimeZonesRenewed { moved_count: 1, .. }), "{reply:?}");
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_BEFORE_MS + 24 * HOUR_MS));
}

/// Returns time zone rules in which Vancouver switches to standard time in winter. The rules are copied from Los
/// Angeles.
fn rules_of_2025b() -> Vec<TimeZoneRules> {
    let all = bundled_tzdb_update().zones;
    let has = |zone: &TimeZoneRules, name: &str| zone.names.iter().any(|its| its == name);
    let rules = |name: &str| all.iter().find(|zone| has(zone, name)).unwrap().tzif.clone();
    vec![
        TimeZoneRules { names: vec!["UTC".into()], tzif: rules("UTC") },
        TimeZoneRules { names: vec!["America/Vancouver".into()], tzif: rules("America/Los_Angeles") },
    ]
}

#[test]
fn the_bundled_tzdb_is_installed_once_and_does_not_replace_a_loaded_one() {
    let mut node = Node::new();
    assert!(node.machine.needs_bundled_tzdb(build_tzdb_version()));
    assert!(matches!(node.apply(START_MS, by_build()), Reply::TimeZonesRenewed { .. }));
    assert!(!node.machine.needs_bundled_tzdb(build_tzdb_version()));
    let than = build_tzdb_version().to_owned();
    let refused = Refusal::TimeZonesNotNewer { tzdb_version: than.clone(), than };
    assert_eq!(node.apply(START_MS, by_build()), Reply::Refused(refused));
    for tzdb_version in ["2026a", "own", "2099a"] {
        let reply = node.apply(START_MS, Command::RenewTimeZones(loaded(tzdb_version)));
        assert!(matches!(reply, Reply::TimeZonesRenewed { .. }), "{reply:?}");
        assert!(
            !node.machine.needs_bundled_tzdb(build_tzdb_version()),
            "the bundled tzdb must not replace {tzdb_version}"
        );
        assert_eq!(node.copy().machine.zones().tzdb_version(), tzdb_version);
    }
    // A bundled tzdb is installed only if it is newer than both the active version and the previously bundled version.
    assert!(!node.machine.needs_bundled_tzdb("2098a"));
    assert!(node.machine.needs_bundled_tzdb("2099b"));
}

#[test]
fn tzdb_versions_are_ordered_by_year_and_letters() {
    let ordered = ["2025b", "2025z", "2025za", "2026a", "2026f"];
    for (place, tzdb_version) in ordered.iter().enumerate() {
        for (other_place, other) in ordered.iter().enumerate() {
            assert_eq!(is_newer(tzdb_version, other), place > other_place, "{tzdb_version} and {other}");
        }
    }
    for odd in ["", "own", "2026", "26f", "2026F", "2026f-1", "äöüa"] {
        assert!(!is_newer("2026f", odd) && !is_newer(odd, "1999a"), "{odd}");
    }
}

#[test]
fn an_invalid_tzdb_is_refused_and_changes_nothing() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    let all = bundled_tzdb_update().zones;
    let utc = all.iter().find(|zone| zone.names.iter().any(|name| name == "UTC")).unwrap();
    let with = |name: &str, tzif: &[u8]| {
        let zone = TimeZoneRules { names: vec![name.into()], tzif: Bytes::copy_from_slice(tzif) };
        vec![utc.clone(), zone]
    };
    let vienna = &all.iter().find(|zone| zone.names.iter().any(|name| name == "Europe/Vienna")).unwrap().tzif;
    let changed = |at: usize, value: u8| {
        let mut tzif = vienna.to_vec();
        tzif[at] = value;
        tzif
    };
    let second_header = 44 + vienna[44..].windows(4).position(|window| window == b"TZif").unwrap();
    let cases = [
        ("2026 f", all.clone(), "version `2026 f` must be 1 to 32 letters"),
        ("", all.clone(), "version ``"),
        ("2026g", Vec::new(), "time zone `UTC` is missing"),
        ("2026g", all.iter().filter(|zone| *zone != utc).cloned().collect(), "time zone `UTC` is missing"),
        ("2026g", [&all[..], std::slice::from_ref(utc)].concat(), "time zone `"),
        ("2026g", with("Europe/Wi en", vienna), "invalid time zone name `Europe/Wi en`"),
        ("2026g", vec![TimeZoneRules { names: Vec::new(), tzif: vienna.clone() }], "`zones[0]` has no name"),
        (
            "2026g",
            with("Europe/Wien", b"# tzdb links"),
            "cannot load zone `Europe/Wien`: not a compiled time zone (TZif)",
        ),
        ("2026g", with("Europe/Wien", &vienna[..vienna.len() - 8]), "cannot load zone `Europe/Wien`: "),
        ("2026g", with("Europe/Wien", &vienna[..50]), "cannot load zone `Europe/Wien`: the file is truncated"),
        ("2026g", with("Europe/Wien", &changed(4, 0)), "cannot load zone `Europe/Wien`: TZif version 1"),
        (
            "2026g",
            with("Europe/Wien", &changed(second_header + 31, 27)),
            "cannot load zone `Europe/Wien`: files with leap seconds",
        ),
        ("2026g", with("Europe/Wien", &vec![b'T'; limits::ZONES_BYTES_MAX]), "the time zone database is too large (20"),
        ("2026g", vec![utc.clone()], "schedule `vancouver` uses time zone `America/Vancouver`"),
    ];
    let before = node.copy();
    for (tzdb_version, zones, message) in cases {
        let reply = node.apply(START_MS, Command::RenewTimeZones(RenewTimeZones { zones, ..loaded(tzdb_version) }));
        let Reply::Refused(refusal) = reply else { panic!("{message}: {reply:?}") };
        assert!(refusal.to_string().starts_with(message), "{refusal}");
    }
    assert!(node.store == before.store);
    assert_eq!(node.machine.zones().tzdb_version(), "2025b");
}

#[test]
fn the_bundled_tzdb_is_valid_and_has_all_earlier_names() {
    let RenewTimeZones { tzdb_version, zones, .. } = bundled_tzdb_update();
    let renewed = TimeZoneDatabase::check(&tzdb_version, &zones).unwrap();
    let original = TimeZoneDatabase::original();
    let lost: Vec<&str> = original.names().filter(|name| renewed.offset_s(name, START_MS).is_none()).collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert!(is_newer(renewed.tzdb_version(), original.tzdb_version()));
    assert_eq!((original.tzdb_version(), original.zone_count()), ("2025b", 597));
}

#[test]
fn the_documentation_names_the_bundled_tzdb_version() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/clocks.md");
    let named = format!("(this one {};", build_tzdb_version());
    assert!(std::fs::read_to_string(path).unwrap().contains(&named), "{path} must contain \"{named}\"");
}

#[test]
fn a_calendar_interval_keeps_its_local_time_across_a_tzdb_update() {
    let mut node = Node::new();
    let time_zone = "America/Vancouver".to_owned();
    let daily =
        CalendarInterval { days: 1, months: 0, anchor_ms: NINE_BEFORE_MS, time_zone, anchor_offset_s: -8 * 3600 };
    node.declare("daily", "@daily", "UTC", |it| it.recurrence.pattern = Some(Pattern::CalendarInterval(daily.clone())));
    assert_eq!(node.next("daily"), NINE_BEFORE_MS);
    node.apply(START_MS + 1, by_build());
    assert_eq!(node.copy().machine.schedule("daily", 2).unwrap().upcoming, [NINE_MS, NINE_MS + 24 * HOUR_MS]);
}
