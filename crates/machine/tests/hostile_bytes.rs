//! Log entries, rows, cursors and definitions that somebody tampered with: refused, or worked with, and never a panic.
//!
//! `PROPTEST_CASES` says how many are tried.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod golden;
mod hostile;

use std::sync::LazyLock;

use bytes::Bytes;
use dwell_hostile_bytes::{cases, decode_within, must, tampered, unharmed};
use dwell_machine::*;
use hostile::{STATES, entry_bound, look_around, page};
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;

const START_MS: u64 = 1_800_000_000_000;
/// An entry's payload begins with its version, and so does a row's value.
const VERSION_BYTES: usize = 1;

type Row = (Table, Bytes, Bytes);

static ENTRIES: LazyLock<Vec<Bytes>> = LazyLock::new(|| {
    let log = |name| golden::entries(&std::fs::read_to_string(golden::path(name)).unwrap());
    [
        "log-v1.txt",
        "log-v2.txt",
        "log-v3.txt",
        "log-v4.txt",
        "log-v4-zones.txt",
        "log-v7-runs.txt",
        "log-v15-namespaces.txt",
    ]
    .map(log)
    .concat()
});
static STORES: LazyLock<Vec<MemoryStore>> = LazyLock::new(|| {
    let names = [
        "rows-v1.txt",
        "rows-v2-of-log-v1.txt",
        "rows-v2.txt",
        "rows-v3.txt",
        "rows-v4.txt",
        "rows-v4-zones.txt",
        "rows-v15-namespaces.txt",
    ];
    hostile::before_and_after_upgrade(&names.map(golden::rows)).unwrap()
});
/// All rows of the stores, by table.
static ROWS: LazyLock<Vec<Vec<Row>>> = LazyLock::new(|| {
    let rows = STORES.iter().flat_map(MemoryStore::rows);
    let rows: Vec<Row> = rows.map(|(table, key, value)| (table, Bytes::copy_from_slice(key), value)).collect();
    let of = |table| rows.iter().filter(|row| row.0 == table).cloned().collect::<Vec<_>>();
    Table::ALL.map(of).into_iter().filter(|rows| !rows.is_empty()).collect()
});

fn stores() -> impl Strategy<Value = MemoryStore> {
    select(STORES.as_slice())
}

/// A row whose key or value is not what it was.
fn tampered_row() -> impl Strategy<Value = Row> {
    select(ROWS.as_slice()).prop_flat_map(|rows| {
        let table = rows[0].0;
        let (keys, values): (Vec<Bytes>, Vec<Bytes>) = rows.into_iter().map(|(_, key, value)| (key, value)).unzip();
        let (key, value) = (select(keys), select(values));
        prop_oneof![
            4 => (Just(table), key.clone(), tampered(value.clone(), VERSION_BYTES)),
            1 => (Just(table), tampered(key, 0), value),
        ]
    })
}

/// Compiled time zones: with many changes of the clock, with few, and with none.
static ZONES: LazyLock<Vec<Bytes>> =
    LazyLock::new(|| ["Europe/Vienna", "America/Vancouver", "Africa/Casablanca", "Asia/Tokyo", "UTC"].map(tzif).into());

fn tzif(name: &str) -> Bytes {
    let mut zones = renewal_by_build().zones.into_iter();
    zones.find(|zone| zone.names.iter().any(|its| its == name)).unwrap().tzif
}

/// Page tokens and cursors, as the machine makes them.
fn cursors(store: &MemoryStore) -> Vec<Bytes> {
    let machine = Machine::open(store).unwrap();
    let mut cursors = vec![Bytes::new()];
    for queue in machine.queues("", None, 100) {
        for state in STATES {
            let page = machine.browse(store, &page(&queue.name, state, &Bytes::new(), 1)).unwrap().unwrap();
            cursors.extend(page.next);
        }
        for phase in 1..=4 {
            let run =
                [&[phase][..], &START_MS.to_be_bytes(), &100_u64.to_be_bytes(), &queue.id.to_be_bytes(), &[0; 17]];
            cursors.push(run.concat().into());
        }
    }
    cursors
}

static CURSORS: LazyLock<Vec<Bytes>> = LazyLock::new(|| STORES.iter().flat_map(cursors).collect());

fn definitions() -> Vec<Bytes> {
    let of = |expression: &str, time_zone: &str| {
        let cron = Cron::new(expression, time_zone).unwrap();
        let recurrence = Recurrence { pattern: Some(Pattern::Cron(cron)) };
        ScheduleDefinition { recurrence, start_at_ms: START_MS, jitter_ms: 7, ..Default::default() }
    };
    let mut definitions = vec![
        of("*/5 0-23/2 1,15 JAN-DEC *", "Europe/Vienna"),
        of("30 1 2 L * 5#2", "America/New_York"),
        of("0 0 15W * ?", "UTC"),
        of("0 0 * * 5L", "Asia/Kathmandu"),
        of("0 0 29 2 MON", "Africa/Casablanca"),
    ];
    for pattern in [
        Pattern::Interval(Interval { every_ms: 60_000, anchor_ms: START_MS }),
        Pattern::Dates(Dates { at_ms: vec![START_MS, START_MS + 1, START_MS + 60_000] }),
    ] {
        let recurrence = Recurrence { pattern: Some(pattern) };
        definitions.push(ScheduleDefinition { recurrence, end_at_ms: START_MS + 100_000, ..Default::default() });
    }
    definitions.iter().map(|definition| definition.encode_to_vec().into()).collect()
}

static DEFINITIONS: LazyLock<Vec<Bytes>> = LazyLock::new(definitions);

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn an_entry_is_refused_or_means_the_same_when_it_is_encoded_again(
        entry in tampered(select(ENTRIES.as_slice()), VERSION_BYTES),
    ) {
        let decoded = decode_within(entry.len(), entry_bound(), || Batch::decode(entry.clone()))?;
        if let Ok((at_ms, commands)) = decoded {
            for encode in [Batch::encode, Batch::encode_compact] {
                let again = must(Batch::decode(encode(at_ms, commands.clone())))?;
                prop_assert_eq!(again, (at_ms, commands.clone()));
            }
        }
    }

    #[test]
    fn an_entry_that_decodes_can_be_applied_and_the_machine_be_opened_again(
        entry in tampered(select(ENTRIES.as_slice()), VERSION_BYTES),
        mut store in stores(),
    ) {
        let Ok((at_ms, commands)) = Batch::decode(entry) else { return Ok(()) };
        let mut machine = must(Machine::open(&store))?;
        must(unharmed(|| machine.apply(&mut store, at_ms, commands))?)?;
        let reopened = must(unharmed(|| Machine::open(&store))?)?;
        must(unharmed(|| look_around(&reopened, &store))?)?;
    }

    #[test]
    fn rows_that_were_tampered_with_are_refused_or_shown(
        mut store in stores(),
        rows in prop::collection::vec(tampered_row(), 1..3),
    ) {
        for (table, key, value) in rows {
            store.delete(table, &key);
            store.put(table, &key, value);
        }
        let Ok(machine) = unharmed(|| Machine::open(&store))? else { return Ok(()) };
        let _ = unharmed(|| look_around(&machine, &store))?;
    }
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn a_page_token_of_no_page_shows_some_page_or_is_refused(
        cursor in tampered(select(CURSORS.as_slice()), 1 + 8),
        store in stores(),
        state in select(&STATES[..]),
    ) {
        let machine = must(Machine::open(&store))?;
        for queue in machine.queues("", None, 100) {
            let _ = must(unharmed(|| machine.browse(&store, &page(&queue.name, state, &cursor, 3)))?)?;
            let filter = Filter { due_from_ms: START_MS, priority_min: 1, ..Filter::default() };
            let browse = Browse { filter, ..page(&queue.name, state, &cursor, 3) };
            let _ = must(unharmed(|| machine.browse(&store, &browse))?)?;
        }
    }

    #[test]
    fn a_cursor_of_no_run_continues_some_run_or_is_refused(
        cursor in tampered(select(CURSORS.as_slice()), 0),
        mut store in stores(),
        revision in select(vec![
            Revision::Recall(Recall {}),
            Revision::ExpireNow(ExpireNow {}),
            Revision::Reschedule(Reschedule { delay_ms: 1000, deliver_at_ms: 0 }),
            Revision::Reschedule(Reschedule { delay_ms: u64::MAX, deliver_at_ms: 0 }),
            Revision::Reschedule(Reschedule { delay_ms: 0, deliver_at_ms: u64::MAX }),
        ]),
    ) {
        let mut machine = must(Machine::open(&store))?;
        for queue in machine.queues("", None, 100) {
            let (queue, cursor, revision) = (queue.name, cursor.clone(), Some(revision));
            let command = ReviseMatching { queue, cursor, revision, revoke: true, ..ReviseMatching::default() };
            must(unharmed(|| machine.count_matching(&store, &command, START_MS))?)?;
            must(unharmed(|| machine.apply(&mut store, START_MS, vec![Command::ReviseMatching(command)]))?)?;
        }
        must(Machine::open(&store))?;
    }

    #[test]
    fn a_definition_that_is_understood_has_due_times(
        definition in tampered(select(DEFINITIONS.as_slice()), 0),
        after_ms in prop_oneof![Just(START_MS), Just(0), Just(u64::MAX), any::<u64>()],
    ) {
        let Ok(definition) = ScheduleDefinition::decode(definition) else { return Ok(()) };
        if let Ok(due_ms) = unharmed(|| preview(&definition, &ZoneDatabase::original(), after_ms, 5))? {
            prop_assert!(due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
        }
    }

    #[test]
    fn an_expression_of_any_text_is_refused_or_followed(
        expression in "([-0-9*/,?LW#+A-Za-z@ ]|[0-9*]|MON|FEB|\\PC){0,14} [-0-9*/,?LW#]{1,4} [-0-9*/,?LW#]{1,4} \\* [-0-9*/,?L#]{1,4}",
        zone in prop_oneof![3 => Just("UTC".to_owned()), 1 => "[A-Z][a-z]{2,8}/[A-Z][a-z_]{2,8}", 1 => "\\PC{0,5}"],
        after_ms in prop_oneof![Just(START_MS), Just(0), any::<u64>()],
        grammar in 0..3_u32,
    ) {
        let pattern = Some(Pattern::Cron(Cron { expression, time_zone: zone, grammar }));
        let definition = ScheduleDefinition { recurrence: Recurrence { pattern }, ..Default::default() };
        if let Ok(due_ms) = unharmed(|| preview(&definition, &ZoneDatabase::original(), after_ms, 5))? {
            prop_assert!(due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
        }
    }
}

proptest! {
    #[test]
    fn a_zone_that_is_taken_has_due_times(
        tzif in tampered(select(ZONES.as_slice()), 0),
        expression in select(vec!["*/20 * * * *", "30 2 * * *", "0 0 1 * *", "*/15 1-3 * * SUN"]),
        after_ms in prop_oneof![Just(START_MS), Just(0), 0..4_000_000_000_000_u64],
    ) {
        let rules = |name: &str, tzif| ZoneRules { names: vec![name.into()], tzif };
        let zones = [rules("UTC", self::tzif("UTC")), rules("Lunar/Base", tzif)];
        let Ok(zones) = unharmed(|| ZoneDatabase::check("2099z", &zones))? else { return Ok(()) };
        let pattern = Some(Pattern::Cron(Cron::new(expression, "Lunar/Base").unwrap()));
        let definition = ScheduleDefinition { recurrence: Recurrence { pattern }, ..Default::default() };
        let due_ms = must(unharmed(|| preview(&definition, &zones, after_ms, 20))?)?;
        prop_assert!(due_ms.is_sorted_by(|one, next| one < next) && due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
    }
}

/// The end of time has no moment after it.
#[test]
fn every_command_can_be_applied_at_the_end_of_time() {
    for log in ["log-v1.txt", "log-v2.txt", "log-v3.txt", "log-v4-zones.txt", "log-v15-namespaces.txt"] {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, START_MS, vec![Command::adopt_current_format()]).unwrap();
        for entry in golden::entries(&std::fs::read_to_string(golden::path(log)).unwrap()) {
            let (_, commands) = Batch::decode(entry).unwrap();
            machine.apply(&mut store, u64::MAX, commands).unwrap();
        }
        look_around(&machine, &store).unwrap();
    }
}

#[test]
fn machine_time_can_be_set_back_from_the_end_of_time() {
    for log in ["log-v1.txt", "log-v2.txt", "log-v4.txt"] {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, START_MS, vec![Command::adopt_current_format()]).unwrap();
        let entries = golden::entries(&std::fs::read_to_string(golden::path(log)).unwrap());
        for entry in entries.iter().chain(&entries) {
            let (at_ms, commands) = Batch::decode(entry.clone()).unwrap();
            machine.apply(&mut store, u64::MAX, commands.clone()).unwrap();
            let set = SetMachineTime {
                at_ms: START_MS,
                expected_now_ms: u64::MAX,
                expected_settings: machine.time_settings(),
            };
            machine.apply(&mut store, u64::MAX, vec![Command::SetMachineTime(set)]).unwrap();
            machine.apply(&mut store, START_MS, commands).unwrap();
            machine.apply(&mut store, at_ms, vec![Command::Release(Release {})]).unwrap();
            look_around(&machine, &store).unwrap();
        }
        assert!(machine.now_ms() < u64::MAX);
        Machine::open(&store).unwrap();
    }
}

#[test]
fn counts_that_add_up_to_too_much_are_shown_as_the_most_there_is() {
    let mut store = golden::rows("rows-v2.txt");
    // A version byte, and a field of the largest number.
    let count = [&[1, 8][..], &[0xff; 9], &[1]].concat();
    let keys: Vec<Bytes> = store
        .rows()
        .filter(|(table, ..)| *table == Table::DueCounts)
        .map(|(_, key, _)| Bytes::copy_from_slice(key))
        .collect();
    for key in &keys {
        store.put(Table::DueCounts, key, Bytes::from(count.clone()));
    }
    let machine = Machine::open(&store).unwrap();
    let due = |queue: &str| {
        machine.forecast(&store, queue, START_MS, &[limits::HORIZON_MS]).unwrap().unwrap().due[0].messages
    };
    assert!(machine.queues("", None, 9).iter().any(|queue| due(&queue.name) == u64::MAX));
}
