//! Time zones are data of the cluster, and can be renewed.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

use bytes::Bytes;
use dwell_machine::*;

const HOUR_MS: u64 = 60 * 60 * 1000;
/// 2026-12-01T00:00:00Z: Vancouver has not put its clocks back this autumn, which edition 2025b does not know.
const START_MS: u64 = 1_796_083_200_000;
/// Nine o'clock of this day in Vancouver, by 2025b and by the edition of the build.
const NINE_BEFORE_MS: u64 = START_MS + 17 * HOUR_MS;
const NINE_MS: u64 = START_MS + 16 * HOUR_MS;

/// A replica.
#[derive(Debug)]
struct Node {
    machine: Machine,
    store: MemoryStore,
}

impl Node {
    fn new() -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store };
        node.apply(START_MS, Command::adopt_current_format());
        let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
        node.apply(START_MS, Command::DeclareQueue(DeclareQueue { queue: "q".into(), settings, ..Default::default() }));
        node
    }

    /// Another one, that was sent a snapshot.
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
        let declare = DeclareSchedule {
            schedule: schedule.into(),
            definition,
            replace: false,
            rules: DeclareSchedule::RULES,
            ..Default::default()
        };
        let reply = self.apply(self.machine.now_ms(), Command::DeclareSchedule(Box::new(declare)));
        assert_eq!(reply, Reply::ScheduleDeclared { created: true });
    }

    fn release(&mut self, at_ms: u64) {
        self.apply(at_ms, Command::Release(Release {}));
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
    Command::RenewZones(renewal_by_build())
}

fn loaded(edition: &str) -> RenewZones {
    RenewZones { edition: edition.into(), source: ZoneSource::Loaded.into(), ..renewal_by_build() }
}

fn moved(schedule: &str, before_ms: u64, after_ms: u64) -> MovedSchedule {
    MovedSchedule { schedule: schedule.into(), before_ms, after_ms }
}

#[test]
fn a_schedule_in_vancouver_moves_when_the_zones_are_renewed_and_one_in_vienna_does_not() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    node.declare("vienna", "0 9 * * *", "Europe/Vienna", |_| {});
    node.declare("hourly", "0 * * * *", "America/Vancouver", |_| {});
    assert_eq!((node.machine.zones().edition(), node.next("vancouver")), ("2025b", NINE_BEFORE_MS));
    let reply = node.apply(START_MS + 1, by_build());
    let list = vec![moved("vancouver", NINE_BEFORE_MS, NINE_MS)];
    assert_eq!(reply, Reply::ZonesRenewed { previous_edition: "2025b".into(), moved_count: 1, moved: list.clone() });
    let view = node.machine.zones_view();
    assert_eq!((view.edition.as_str(), view.source), (build_edition(), Some(ZoneSource::Build)));
    assert_eq!((view.renewed_at_ms, view.previous_edition.as_str(), view.moved), (START_MS + 1, "2025b", list));
    assert_eq!((node.next("vancouver"), node.next("vienna")), (NINE_MS, START_MS + 8 * HOUR_MS));
    // It fires when nine comes, and no second time at what was nine before.
    node.release(NINE_MS);
    assert_eq!(node.fired("vancouver"), 1);
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_replica_that_comes_later_by_a_snapshot_finds_the_same_due_times() {
    let mut node = Node::new();
    node.declare("vancouver", "*/7 8-10 * * *", "America/Vancouver", |definition| {
        (definition.jitter_ms, definition.misfires_max) = (100_000, 1000);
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
    assert_eq!(after.machine.zones_view(), node.machine.zones_view());
}

#[test]
fn a_due_time_whose_jitter_is_still_to_come_fires_though_the_zones_are_renewed() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |definition| {
        (definition.jitter_ms, definition.misfires_max) = (HOUR_MS, 1);
    });
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (0, NINE_BEFORE_MS));
    let reply = node.apply(NINE_BEFORE_MS + 1, by_build());
    assert!(matches!(reply, Reply::ZonesRenewed { moved_count: 0, .. }), "{reply:?}");
    node.release(NINE_BEFORE_MS + HOUR_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_time_of_day_that_has_passed_by_the_renewed_zones_is_missed_and_not_forgotten() {
    let mut node = Node::new();
    node.declare("skips", "0 9 * * *", "America/Vancouver", |_| {});
    node.declare("catches-up", "0 9 * * *", "America/Vancouver", |definition| definition.misfires_max = 1);
    let half_past = NINE_MS + HOUR_MS / 2;
    let reply = node.apply(half_past, by_build());
    let list = ["catches-up", "skips"].map(|name| moved(name, NINE_BEFORE_MS, NINE_MS)).into();
    assert_eq!(reply, Reply::ZonesRenewed { previous_edition: "2025b".into(), moved_count: 2, moved: list });
    assert!(node.machine.next_wake_ms().unwrap() <= half_past + 1);
    node.release(half_past + 1);
    let skipped = node.machine.schedule("skips", 0).unwrap();
    assert_eq!((skipped.fired, skipped.history[0].due_ms, skipped.history[0].skipped), (0, NINE_MS, true));
    assert_eq!((node.fired("catches-up"), node.next("catches-up")), (1, NINE_MS + 24 * HOUR_MS));
}

#[test]
fn a_time_of_day_that_fired_does_not_fire_again_when_it_comes_by_the_zones_that_are_in_force_then() {
    let mut node = Node::new();
    node.apply(START_MS, by_build());
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    node.release(NINE_MS);
    assert_eq!(node.fired("vancouver"), 1);
    // Back to rules by which it is eight o'clock.
    let original = rules_of_2025b();
    let reply = node.apply(NINE_MS + 1, Command::RenewZones(RenewZones { zones: original, ..loaded("2025b") }));
    assert!(matches!(reply, Reply::ZonesRenewed { moved_count: 1, .. }), "{reply:?}");
    node.release(NINE_BEFORE_MS);
    assert_eq!((node.fired("vancouver"), node.next("vancouver")), (1, NINE_BEFORE_MS + 24 * HOUR_MS));
}

/// Rules by which Vancouver puts its clocks back: those of Los Angeles, which does.
fn rules_of_2025b() -> Vec<ZoneRules> {
    let all = renewal_by_build().zones;
    let has = |zone: &ZoneRules, name: &str| zone.names.iter().any(|its| its == name);
    let rules = |name: &str| all.iter().find(|zone| has(zone, name)).unwrap().tzif.clone();
    vec![
        ZoneRules { names: vec!["UTC".into()], tzif: rules("UTC") },
        ZoneRules { names: vec!["America/Vancouver".into()], tzif: rules("America/Los_Angeles") },
    ]
}

#[test]
fn a_build_brings_its_edition_once_and_leaves_what_an_administrator_loads() {
    let mut node = Node::new();
    assert!(node.machine.wants_zones_of_build(build_edition()));
    assert!(matches!(node.apply(START_MS, by_build()), Reply::ZonesRenewed { .. }));
    assert!(!node.machine.wants_zones_of_build(build_edition()));
    let than = build_edition().to_owned();
    let refused = Refusal::ZonesNotNewer { edition: than.clone(), than };
    assert_eq!(node.apply(START_MS, by_build()), Reply::Refused(refused));
    for edition in ["2026a", "own", "2099a"] {
        let reply = node.apply(START_MS, Command::RenewZones(loaded(edition)));
        assert!(matches!(reply, Reply::ZonesRenewed { .. }), "{reply:?}");
        assert!(!node.machine.wants_zones_of_build(build_edition()), "{edition} was replaced by the build's");
        assert_eq!(node.copy().machine.zones().edition(), edition);
    }
    // A later build does, where both are known to be older.
    assert!(!node.machine.wants_zones_of_build("2098a"));
    assert!(node.machine.wants_zones_of_build("2099b"));
}

#[test]
fn editions_are_ordered_by_year_and_letters() {
    let ordered = ["2025b", "2025z", "2025za", "2026a", "2026f"];
    for (place, edition) in ordered.iter().enumerate() {
        for (other_place, other) in ordered.iter().enumerate() {
            assert_eq!(is_newer(edition, other), place > other_place, "{edition} and {other}");
        }
    }
    for odd in ["", "own", "2026", "26f", "2026F", "2026f-1", "äöüa"] {
        assert!(!is_newer("2026f", odd) && !is_newer(odd, "1999a"), "{odd}");
    }
}

#[test]
fn zones_that_are_not_whole_are_refused_by_name_and_change_nothing() {
    let mut node = Node::new();
    node.declare("vancouver", "0 9 * * *", "America/Vancouver", |_| {});
    let all = renewal_by_build().zones;
    let utc = all.iter().find(|zone| zone.names.iter().any(|name| name == "UTC")).unwrap();
    let with = |name: &str, tzif: &[u8]| {
        let zone = ZoneRules { names: vec![name.into()], tzif: Bytes::copy_from_slice(tzif) };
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
        ("2026 f", all.clone(), "`edition` is `2026 f`: write up to 32 letters"),
        ("", all.clone(), "`edition` is ``"),
        ("2026g", Vec::new(), "there is no zone `UTC`"),
        ("2026g", all.iter().filter(|zone| *zone != utc).cloned().collect(), "there is no zone `UTC`"),
        ("2026g", [&all[..], std::slice::from_ref(utc)].concat(), "zone `"),
        ("2026g", with("Europe/Wi en", vienna), "`Europe/Wi en` is no name of a zone"),
        ("2026g", vec![ZoneRules { names: Vec::new(), tzif: vienna.clone() }], "`zones[0]` has no name"),
        ("2026g", with("Europe/Wien", b"# tzdb links"), "zone `Europe/Wien`: it is no compiled time zone (TZif)"),
        ("2026g", with("Europe/Wien", &vienna[..vienna.len() - 8]), "zone `Europe/Wien`: "),
        ("2026g", with("Europe/Wien", &vienna[..50]), "zone `Europe/Wien`: it ends too early"),
        ("2026g", with("Europe/Wien", &changed(4, 0)), "zone `Europe/Wien`: it is of TZif's first version"),
        ("2026g", with("Europe/Wien", &changed(second_header + 31, 27)), "zone `Europe/Wien`: it counts leap seconds"),
        ("2026g", with("Europe/Wien", &vec![b'T'; limits::ZONES_BYTES_MAX]), "the zones have 20"),
        ("2026g", vec![utc.clone()], "schedule `vancouver` follows the time zone `America/Vancouver`"),
    ];
    let before = node.copy();
    for (edition, zones, message) in cases {
        let reply = node.apply(START_MS, Command::RenewZones(RenewZones { zones, ..loaded(edition) }));
        let Reply::Refused(refusal) = reply else { panic!("{message}: {reply:?}") };
        assert!(refusal.to_string().starts_with(message), "{refusal}");
    }
    assert!(node.store == before.store);
    assert_eq!(node.machine.zones().edition(), "2025b");
}

#[test]
fn the_zones_of_the_build_are_whole_and_have_all_names_that_there_were() {
    let RenewZones { edition, zones, .. } = renewal_by_build();
    let renewed = ZoneDatabase::check(&edition, &zones).unwrap();
    let original = ZoneDatabase::original();
    let lost: Vec<&str> = original.names().filter(|name| renewed.offset_s(name, START_MS).is_none()).collect();
    assert!(lost.is_empty(), "{lost:?}");
    assert!(is_newer(renewed.edition(), original.edition()));
    assert_eq!((original.edition(), original.zone_count()), ("2025b", 597));
}

#[test]
fn the_documentation_names_the_edition_that_the_build_brings() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations.md");
    let named = format!("(this one {};", build_edition());
    assert!(std::fs::read_to_string(path).unwrap().contains(&named), "docs/operations.md does not say \"{named}\"");
}
