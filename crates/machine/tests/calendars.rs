//! Tests calendars as replicated state.

use dwell_machine::limits::{CALENDAR_QUEUES_MAX, CALENDAR_SCHEDULES_MAX, CALENDARS_MAX, DATE_ENTRIES_MAX};
use dwell_machine::*;

const HOUR_MS: u64 = 3_600_000;
/// Tuesday, 2026-12-01T00:00:00Z. Vancouver's offset is then UTC-8 in tzdb 2025b, but UTC-7 in the bundled version.
const NOW_MS: u64 = 1_796_083_200_000;

fn declaration(name: &str, version: u32, days: &[i32]) -> DeclareCalendar {
    let weekly = vec![WeeklyPeriod { days: days.into(), start: "09:00".into(), end: "12:00".into() }];
    let definition = CalendarDefinition { time_zone: "America/Vancouver".into(), weekly, ..Default::default() };
    DeclareCalendar { calendar: name.into(), definition, version, owner: "ada".into() }
}

fn declare(name: &str, version: u32, days: &[i32]) -> Command {
    Command::DeclareCalendar(Box::new(declaration(name, version, days)))
}

fn delete(name: &str) -> Command {
    Command::DeleteCalendar(DeleteCalendar { calendar: name.into() })
}

/// Applies a command after a restart, so that each test also covers the stored state.
fn run(store: &mut MemoryStore, command: Command) -> Reply {
    Machine::open(store).unwrap().apply(store, NOW_MS, vec![command]).unwrap().replies.remove(0)
}

fn opening_hour(machine: &Machine) -> u64 {
    (machine.calendar("office").unwrap().compiled.local().next_opening(NOW_MS).unwrap() - NOW_MS) / HOUR_MS
}

#[test]
fn only_a_higher_version_changes_a_calendar() {
    let store = &mut MemoryStore::default();
    let declared = Reply::CalendarDeclared;
    assert_eq!(run(store, declare("office", 1, &[2, 3])), declared(CalendarOutcome::Created));
    assert_eq!(run(store, declare("office", 1, &[3, 2])), declared(CalendarOutcome::Unchanged));
    assert_eq!(run(store, declare("office", 0, &[3])), declared(CalendarOutcome::Superseded { version: 1 }));
    let differs = Refusal::CalendarDiffers { calendar: "office".into(), field: "weekly", version: 1 };
    assert_eq!(run(store, declare("office", 1, &[3])), Reply::Refused(differs));
    assert!(matches!(run(store, declare("office", 2, &[])), Reply::Refused(Refusal::BadCalendar { .. })));
    assert_eq!(opening_hour(&Machine::open(store).unwrap()), 17);

    assert_eq!(run(store, declare("office", 2, &[3])), declared(CalendarOutcome::Updated));
    assert_eq!(opening_hour(&Machine::open(store).unwrap()), 24 + 17);
}

fn closed(date: &str) -> DateEntry {
    DateEntry { date: date.into(), ..Default::default() }
}

fn import(dates: Vec<DateEntry>, version: u32) -> Command {
    let imported = ImportedDates { dates, last_year_covered: 2030, version };
    Command::ImportDates(Box::new(ImportDates { calendar: "office".into(), imported }))
}

#[test]
fn imported_dates_neither_conflict_with_a_declaration_nor_are_removed_by_one() {
    let store = &mut MemoryStore::default();
    let hour = |store: &MemoryStore| opening_hour(&Machine::open(store).unwrap());
    run(store, declare("office", 1, &[2, 3]));
    assert_eq!(run(store, import(vec![closed("2026-12-01")], 1)), Reply::Done);

    assert_eq!(run(store, declare("office", 1, &[2, 3])), Reply::CalendarDeclared(CalendarOutcome::Unchanged));
    assert_eq!(hour(store), 24 + 17);
    assert_eq!(run(store, declare("office", 2, &[2, 4])), Reply::CalendarDeclared(CalendarOutcome::Updated));
    assert_eq!(hour(store), 2 * 24 + 17);

    let mut overriding = declaration("office", 3, &[2, 4]);
    let periods = vec![DatePeriod { start: "10:00".into(), end: "11:00".into() }];
    overriding.definition.dates = vec![DateEntry { periods, ..closed("2026-12-01") }];
    overriding.definition.last_year_covered = 2031;
    run(store, Command::DeclareCalendar(Box::new(overriding)));
    assert_eq!(hour(store), 18);
    assert_eq!(Machine::open(store).unwrap().calendar("office").unwrap().record.definition.last_year_covered, 2030);

    run(store, declare("office", 4, &[2, 4]));
    assert_eq!(hour(store), 2 * 24 + 17);
    assert_eq!(run(store, import(Vec::new(), 2)), Reply::Done);
    assert_eq!(hour(store), 17);
}

#[test]
fn an_import_can_be_repeated_but_overwrites_no_concurrent_one() {
    let store = &mut MemoryStore::default();
    run(store, declare("office", 0, &[2]));
    for _ in 0..2 {
        assert_eq!(run(store, import(vec![closed("2026-12-01")], 1)), Reply::Done);
    }

    let superseded = Refusal::ImportSuperseded { calendar: "office".into(), version: 1 };
    assert_eq!(run(store, import(vec![closed("2026-12-08")], 1)), Reply::Refused(superseded));
}

#[test]
fn declared_and_imported_dates_share_one_limit() {
    let store = &mut MemoryStore::default();
    run(store, declare("office", 0, &[2]));
    let new_years = (3000..).take(DATE_ENTRIES_MAX).map(|year| closed(&format!("{year}-01-01")));
    assert_eq!(run(store, import(new_years.collect(), 1)), Reply::Done);

    let mut extended = declaration("office", 1, &[2]);
    extended.definition.dates = vec![closed("2026-12-01")];
    let too_many = Refusal::TooManyCalendarDates { calendar: "office".into(), entries: DATE_ENTRIES_MAX + 1 };
    assert_eq!(run(store, Command::DeclareCalendar(Box::new(extended))), Reply::Refused(too_many));
}

#[test]
fn a_calendar_exists_for_as_long_as_a_queue_or_a_schedule_names_it() {
    let store = &mut MemoryStore::default();
    let settings = QueueSettings { calendar: "office".into(), ..Default::default() };
    let queue = Command::DeclareQueue(DeclareQueue { queue: "q".into(), settings, ..Default::default() });
    let definition = ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(Pattern::Cron(Cron::new("0 10 * * *", "America/Vancouver").unwrap())) },
        calendar: "office".into(),
        ..Default::default()
    };
    let schedule = DeclareSchedule { schedule: "s".into(), definition, ..Default::default() };
    let schedule = Command::DeclareSchedule(Box::new(schedule));
    let update = |calendar: &str| {
        let settings = QueueSettings { calendar: calendar.into(), ..Default::default() };
        Command::UpdateQueue(UpdateQueue { queue: "q".into(), settings, fields: vec!["calendar".into()] })
    };
    let missing = || Reply::Refused(Refusal::CalendarNotFound { calendar: "office".into() });
    let in_use = |queues| Reply::Refused(Refusal::CalendarInUse { calendar: "office".into(), queues, schedules: 1 });

    assert_eq!(run(store, queue.clone()), missing());
    assert_eq!(run(store, schedule.clone()), missing());
    for command in [declare("office", 0, &[2]), queue, schedule] {
        run(store, command);
    }
    assert_eq!(run(store, delete("office")), in_use(1));

    run(store, update(""));
    assert_eq!(run(store, delete("office")), in_use(0));
    run(store, Command::DeleteSchedule(DeleteSchedule { schedule: "s".into() }));
    assert_eq!(run(store, delete("office")), Reply::Done);
    assert_eq!(run(store, delete("office")), missing());
    assert_eq!(run(store, update("office")), missing());
}

#[test]
fn a_calendar_follows_the_time_zone_database_and_keeps_its_zone_in_it() {
    let store = &mut MemoryStore::default();
    run(store, declare("office", 0, &[2]));

    let mut incomplete = bundled_tzdb_update();
    incomplete.zones.retain(|zone| !zone.names.iter().any(|name| name == "America/Vancouver"));
    let refused = run(store, Command::RenewTimeZones(incomplete));
    assert!(matches!(refused, Reply::Refused(Refusal::TimeZoneInCalendar { .. })), "{refused:?}");

    let mut machine = Machine::open(store).unwrap();
    machine.apply(store, NOW_MS, vec![Command::RenewTimeZones(bundled_tzdb_update())]).unwrap();
    assert_eq!(opening_hour(&machine), 16);
    assert_eq!(opening_hour(&Machine::open(store).unwrap()), 16);
}

#[test]
fn one_user_cannot_take_all_calendars() {
    let store = &mut MemoryStore::default();
    let commands = (0..CALENDARS_MAX / 2).map(|number| declare(&number.to_string(), 0, &[1])).collect();
    Machine::open(store).unwrap().apply(store, NOW_MS, commands).unwrap();
    assert!(matches!(run(store, declare("more", 0, &[1])), Reply::Refused(Refusal::UserQuotaExceeded { .. })));
    assert_eq!(run(store, declare("0", 1, &[2])), Reply::CalendarDeclared(CalendarOutcome::Updated));

    let taken_over = DeclareCalendar { owner: "bob".into(), ..declaration("0", 2, &[2]) };
    run(store, Command::DeclareCalendar(Box::new(taken_over)));
    assert_eq!(run(store, declare("more", 0, &[1])), Reply::CalendarDeclared(CalendarOutcome::Created));
}

fn queue_of(owner: &str, name: &str, version: u32) -> Command {
    let settings = QueueSettings { calendar: "office".into(), lease_timeout_ms: version.into(), ..Default::default() };
    let queue = DeclareQueue { queue: name.into(), settings, version, owner: owner.into(), ..Default::default() };
    Command::DeclareQueue(queue)
}

fn schedule_of(owner: &str, name: &str, version: u32) -> Command {
    let definition = ScheduleDefinition {
        recurrence: Recurrence { pattern: Some(Pattern::Cron(Cron::new("0 10 * * *", "America/Vancouver").unwrap())) },
        calendar: "office".into(),
        jitter_ms: version.into(),
        ..Default::default()
    };
    let schedule =
        DeclareSchedule { schedule: name.into(), definition, version, owner: owner.into(), ..Default::default() };
    Command::DeclareSchedule(Box::new(schedule))
}

fn check_shared_limit(
    kind: &'static str,
    limit: usize,
    user_of: fn(&str, &str, u32) -> Command,
    delete_first: Command,
) {
    let store = &mut MemoryStore::default();
    run(store, declare("office", 0, &[2]));
    let mut machine = Machine::open(store).unwrap();
    let mut is_refused = |command: Command| {
        let reply = machine.apply(store, NOW_MS, vec![command]).unwrap().replies.remove(0);
        let is_full = reply == Reply::Refused(Refusal::TooManyCalendarUsers { calendar: "office".into(), kind, limit });
        assert!(is_full || !matches!(reply, Reply::Refused(_)), "{reply:?}");
        is_full
    };

    for number in 0..limit / 2 {
        assert!(!is_refused(user_of("eve", &number.to_string(), 1)));
    }
    assert!(is_refused(user_of("eve", "more", 1)));

    for number in limit / 2..limit {
        assert!(!is_refused(user_of("", &number.to_string(), 1)));
    }
    assert!(is_refused(user_of("", "more", 1)));
    assert!(!is_refused(user_of("eve", "1", 2)), "an update needs no new place");

    assert!(!is_refused(delete_first));
    assert!(!is_refused(user_of("bob", "more", 1)));
    assert!(matches!(run(store, user_of("", "last", 1)), Reply::Refused(Refusal::TooManyCalendarUsers { .. })));
}

#[test]
fn a_calendar_has_a_limited_number_of_queues_and_no_user_can_take_all() {
    let delete_first = Command::DeleteQueue(DeleteQueue { queue: "0".into(), ..Default::default() });
    check_shared_limit("queues", CALENDAR_QUEUES_MAX, queue_of, delete_first);
}

#[test]
fn a_calendar_has_a_limited_number_of_schedules_and_no_user_can_take_all() {
    let delete_first = Command::DeleteSchedule(DeleteSchedule { schedule: "0".into() });
    check_shared_limit("schedules", CALENDAR_SCHEDULES_MAX, schedule_of, delete_first);
}
