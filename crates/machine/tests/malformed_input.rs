//! Tests that malformed log entries, rows, cursors and definitions never cause a panic.
//!
//! `PROPTEST_CASES` sets the number of cases.

use std::sync::LazyLock;

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::decoding::{cases, catch_panic, decode_within, must, tampered};
use dwell_test_support::golden;
use dwell_test_support::machine::{STATES, entry_bound, page, run_all_queries};
use proptest::prelude::*;
use proptest::sample::select;
use prost::Message as _;

const START_MS: u64 = 1_800_000_000_000;
/// The length of the version prefix of an entry payload or row value.
const VERSION_BYTES: usize = 1;

type Row = (Table, Bytes, Bytes);

static ENTRIES: LazyLock<Vec<Bytes>> = LazyLock::new(golden::all_entries);
static STORES: LazyLock<Vec<MemoryStore>> = LazyLock::new(golden::all_stores);
/// The rows of all sample stores, grouped by table.
static ROWS: LazyLock<Vec<Vec<Row>>> = LazyLock::new(|| {
    let rows = STORES.iter().flat_map(MemoryStore::rows);
    let rows: Vec<Row> = rows.map(|(table, key, value)| (table, Bytes::copy_from_slice(key), value)).collect();
    let of = |table| rows.iter().filter(|row| row.0 == table).cloned().collect::<Vec<_>>();
    Table::ALL.map(of).into_iter().filter(|rows| !rows.is_empty()).collect()
});

fn stores() -> impl Strategy<Value = MemoryStore> {
    select(STORES.as_slice())
}

/// Generates a row with a corrupted key or value.
fn tampered_row() -> impl Strategy<Value = Row> {
    select(ROWS.as_slice()).prop_flat_map(|rows| {
        let table = rows[0].0;
        let (keys, values): (Vec<Bytes>, Vec<Bytes>) = rows.into_iter().map(|(_, key, value)| (key, value)).unzip();
        let key = select(keys);
        let value = select(values);
        prop_oneof![
            4 => (Just(table), key.clone(), tampered(value.clone(), VERSION_BYTES)),
            1 => (Just(table), tampered(key, 0), value),
        ]
    })
}

/// Compiled time zones with varying numbers of offset transitions (many, a few, and none).
static ZONES: LazyLock<Vec<Bytes>> =
    LazyLock::new(|| ["Europe/Vienna", "America/Vancouver", "Africa/Casablanca", "Asia/Tokyo", "UTC"].map(tzif).into());

fn tzif(name: &str) -> Bytes {
    let mut zones = bundled_tzdb_update().zones.into_iter();
    zones.find(|zone| zone.names.iter().any(|its| its == name)).unwrap().tzif
}

/// Returns well-formed page tokens and mutation cursors for the queues in `store`.
fn cursors(store: &MemoryStore) -> Vec<Bytes> {
    let machine = Machine::open(store).unwrap();
    let mut cursors = vec![Bytes::new()];
    for queue in machine.queues("", None, 100) {
        for state in STATES {
            let page = machine.browse(store, &page(&queue.name, state, &Bytes::new(), 1)).unwrap().unwrap();
            cursors.extend(page.next);
        }
        for phase in 0..=6 {
            // The phase and a flag, the start of the scan, the number of moves, and the key at which it resumes.
            let numbers = [START_MS, 100, 0, queue.id].map(u64::to_be_bytes).concat();
            cursors.push([&[phase, 0][..], &numbers, &[0; 17]].concat().into());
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
    fn an_entry_is_refused_or_round_trips(
        entry in tampered(select(ENTRIES.as_slice()), VERSION_BYTES),
    ) {
        let decoded = decode_within(entry.len(), entry_bound(), || Batch::decode(entry.clone()))?;
        if let Ok((at_ms, commands)) = decoded {
            let again = must(Batch::decode(Batch::encode(at_ms, commands.clone())))?;
            prop_assert_eq!(again, (at_ms, commands.clone()));
        }
    }

    #[test]
    fn any_decodable_entry_applies_and_the_machine_reopens(
        entry in tampered(select(ENTRIES.as_slice()), VERSION_BYTES),
        mut store in stores(),
    ) {
        let Ok((at_ms, commands)) = Batch::decode(entry) else { return Ok(()) };
        prop_assume!(commands.iter().all(|command| command.format() == COMMAND_FORMAT));
        let mut machine = must(Machine::open(&store))?;
        must(catch_panic(|| machine.apply(&mut store, at_ms, commands))?)?;
        let reopened = must(catch_panic(|| Machine::open(&store))?)?;
        must(catch_panic(|| run_all_queries(&reopened, &store))?)?;
    }

    #[test]
    fn corrupted_rows_do_not_cause_a_panic(
        mut store in stores(),
        rows in prop::collection::vec(tampered_row(), 1..3),
    ) {
        for (table, key, value) in rows {
            store.delete(table, &key);
            store.put(table, &key, value);
        }
        let Ok(machine) = catch_panic(|| Machine::open(&store))? else { return Ok(()) };
        let _ = catch_panic(|| run_all_queries(&machine, &store))?;
    }
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn a_malformed_page_token_does_not_panic(
        cursor in tampered(select(CURSORS.as_slice()), 1 + 8),
        store in stores(),
        state in select(&STATES[..]),
    ) {
        let machine = must(Machine::open(&store))?;
        for queue in machine.queues("", None, 100) {
            let _ = must(catch_panic(|| machine.browse(&store, &page(&queue.name, state, &cursor, 3)))?)?;
            let filter = Filter { due_from_ms: START_MS, priority_min: 1, ..Filter::default() };
            let browse = Browse { filter, ..page(&queue.name, state, &cursor, 3) };
            let _ = must(catch_panic(|| machine.browse(&store, &browse))?)?;
        }
    }

    #[test]
    fn a_malformed_cursor_does_not_panic(
        cursor in tampered(select(CURSORS.as_slice()), 0),
        mut store in stores(),
        mutation in select(vec![
            Mutation::Recall(Recall {}),
            Mutation::ExpireNow(ExpireNow {}),
            Mutation::Retry(Retry {}),
            Mutation::Reschedule(Reschedule { delay_ms: 1000, due_at_ms: 0 }),
            Mutation::Reschedule(Reschedule { delay_ms: u64::MAX, due_at_ms: 0 }),
            Mutation::Reschedule(Reschedule { delay_ms: 0, due_at_ms: u64::MAX }),
        ]),
    ) {
        let mut machine = must(Machine::open(&store))?;
        for queue in machine.queues("", None, 100) {
            let queue = queue.name;
            let cursor = cursor.clone();
            let mutation = Some(mutation);
            let command = MutateMatching { queue, cursor, mutation, revoke: true, ..MutateMatching::default() };
            must(catch_panic(|| DryRun::default().count_mutation(&machine, &store, &command, START_MS))?)?;
            must(catch_panic(|| machine.apply(&mut store, START_MS, vec![Command::MutateMatching(command)]))?)?;
        }
        must(Machine::open(&store))?;
    }

    #[test]
    fn an_accepted_definition_has_only_future_due_times(
        definition in tampered(select(DEFINITIONS.as_slice()), 0),
        after_ms in prop_oneof![Just(START_MS), Just(0), Just(u64::MAX), any::<u64>()],
    ) {
        let Ok(definition) = ScheduleDefinition::decode(definition) else { return Ok(()) };
        if let Ok(due_ms) = catch_panic(|| preview(&definition, &TimeZoneDatabase::original(), None, after_ms, 5))? {
            prop_assert!(due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
        }
    }

    #[test]
    fn an_arbitrary_expression_is_refused_or_has_only_future_due_times(
        expression in "([-0-9*/,?LW#+A-Za-z@ ]|[0-9*]|MON|FEB|\\PC){0,14} [-0-9*/,?LW#]{1,4} [-0-9*/,?LW#]{1,4} \\* [-0-9*/,?L#]{1,4}",
        zone in prop_oneof![3 => Just("UTC".to_owned()), 1 => "[A-Z][a-z]{2,8}/[A-Z][a-z_]{2,8}", 1 => "\\PC{0,5}"],
        after_ms in prop_oneof![Just(START_MS), Just(0), any::<u64>()],
        grammar in prop_oneof![4 => Just(1), 1 => 0..3_u32],
    ) {
        let pattern = Some(Pattern::Cron(Cron { expression, time_zone: zone, grammar }));
        let definition = ScheduleDefinition { recurrence: Recurrence { pattern }, ..Default::default() };
        if let Ok(due_ms) = catch_panic(|| preview(&definition, &TimeZoneDatabase::original(), None, after_ms, 5))? {
            prop_assert!(due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
        }
    }
}

proptest! {
    #[test]
    fn an_accepted_time_zone_yields_increasing_due_times(
        tzif in tampered(select(ZONES.as_slice()), 0),
        expression in select(vec!["*/20 * * * *", "30 2 * * *", "0 0 1 * *", "*/15 1-3 * * SUN"]),
        after_ms in prop_oneof![Just(START_MS), Just(0), 0..4_000_000_000_000_u64],
    ) {
        let rules = |name: &str, tzif| TimeZoneRules { names: vec![name.into()], tzif };
        let zones = [rules("UTC", self::tzif("UTC")), rules("Lunar/Base", tzif)];
        let Ok(zones) = catch_panic(|| TimeZoneDatabase::check("2099z", &zones))? else { return Ok(()) };
        let pattern = Some(Pattern::Cron(Cron::new(expression, "Lunar/Base").unwrap()));
        let definition = ScheduleDefinition { recurrence: Recurrence { pattern }, ..Default::default() };
        let due_ms = must(catch_panic(|| preview(&definition, &zones, None, after_ms, 20))?)?;
        prop_assert!(due_ms.is_sorted_by(|one, next| one < next) && due_ms.iter().all(|due_ms| *due_ms > after_ms), "{due_ms:?}");
    }
}

/// Checks that time arithmetic does not overflow at `u64::MAX`.
#[test]
fn every_command_can_be_applied_at_the_maximum_timestamp() {
    for scenario in golden::scenarios() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        for entry in golden::entries(&scenario) {
            let (_, commands) = Batch::decode(entry).unwrap();
            machine.apply(&mut store, u64::MAX, commands).unwrap();
        }
        run_all_queries(&machine, &store).unwrap();
    }
}

#[test]
fn cluster_time_can_be_set_back_from_the_maximum_timestamp() {
    for scenario in golden::scenarios() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let entries = golden::entries(&scenario);
        for entry in entries.iter().chain(&entries) {
            let (at_ms, commands) = Batch::decode(entry.clone()).unwrap();
            machine.apply(&mut store, u64::MAX, commands.clone()).unwrap();
            let set =
                SetClusterTime { at_ms: START_MS, expected_now_ms: u64::MAX, expected_epoch: machine.time_changes() };
            machine.apply(&mut store, u64::MAX, vec![Command::SetClusterTime(set)]).unwrap();
            machine.apply(&mut store, START_MS, commands).unwrap();
            machine.apply(&mut store, at_ms, vec![Command::Release(Release::default())]).unwrap();
            run_all_queries(&machine, &store).unwrap();
        }
        assert!(machine.now_ms() < u64::MAX);
        Machine::open(&store).unwrap();
    }
}

#[test]
fn forecast_counts_saturate() {
    let mut store = golden::rows("routing");
    // The value is a version byte followed by protobuf field 2, whose 2,560 bytes hold `u64::MAX` for every slot.
    let count = [&[0xff; 9][..], &[1]].concat();
    let page = Bytes::from([vec![1, 0x12, 0x80, 0x14], count.repeat(256)].concat());
    let keys: Vec<Bytes> = store
        .rows()
        .filter(|(table, ..)| *table == Table::DueCounts)
        .map(|(_, key, _)| Bytes::copy_from_slice(key))
        .collect();
    for key in &keys {
        store.put(Table::DueCounts, key, page.clone());
    }
    let machine = Machine::open(&store).unwrap();
    let due = |queue: &str| {
        machine.forecast(&store, queue, START_MS, &[limits::HORIZON_MS]).unwrap().unwrap().due[0].messages
    };
    assert!(machine.queues("", None, 9).iter().any(|queue| due(&queue.name) == u64::MAX));
}
