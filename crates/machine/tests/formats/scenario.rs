//! Helpers for recording and checking golden files.

use bytes::Bytes;
use dwell_machine::*;
use dwell_test_support::golden::{self, format_rows, hex, read_or_record};

pub const START_MS: u64 = 1_800_000_000_000;

/// Checks a scenario against its golden files. The recorded log entries must decode to `log`, and applying them must
/// reproduce the recorded store contents.
pub fn check_log(scenario: &str, mut log: Vec<(u64, Vec<Command>)>) {
    let identify = Command::Identify(Identify { cluster_id: 7, holders: vec![1], ..Identify::default() });
    log.insert(0, (START_MS, vec![Command::DetachAll(DetachAll {}), identify]));

    let encode = || log.iter().map(|(at_ms, commands)| hex(&Batch::encode(*at_ms, commands.clone())) + "\n").collect();
    let entries: Vec<Bytes> =
        read_or_record(&format!("{scenario}.entries"), encode).lines().map(golden::unhex).collect();
    assert_eq!(entries.len(), log.len());
    for (entry, (at_ms, commands)) in entries.iter().zip(log) {
        assert_eq!(Batch::decode(entry.clone()).unwrap(), (at_ms.into(), commands));
    }
    let store = apply_all(&entries);
    assert_eq!(format_rows(&store), read_or_record(&format!("{scenario}.rows"), || format_rows(&store)));
}

pub fn apply_all(entries: &[Bytes]) -> MemoryStore {
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    for entry in entries {
        let (at_ms, commands) = Batch::decode(entry.clone()).unwrap();
        machine.apply(&mut store, at_ms, commands).unwrap();
    }
    store
}

pub fn tables_of(store: &MemoryStore) -> Vec<Table> {
    let tables: std::collections::BTreeSet<Table> = store.rows().map(|(table, ..)| table).collect();
    tables.into_iter().collect()
}

/// Advances time by two minutes and processes everything that becomes due: scheduled messages, lease timeouts and
/// message expirations.
pub fn let_two_minutes_pass(machine: &mut Machine, store: &mut MemoryStore) {
    for _ in 0..4 {
        machine.apply(store, START_MS + 120_000, vec![Command::Release(Release::default())]).unwrap();
    }
}

pub fn message(body: &'static str) -> PublishMessage {
    let content = Content {
        header_types: Default::default(),
        body: Bytes::from_static(body.as_bytes()),
        headers: [("trace".to_owned(), "1".to_owned())].into(),
        content_type: "text/plain".into(),
        correlation_id: "c".into(),
        reply_to: "answers".into(),
        message_id: body.into(),
        properties: Vec::new(),
    };
    PublishMessage { routing_key: "orders".into(), content, ..PublishMessage::default() }
}

pub fn orders() -> String {
    "orders".to_owned()
}
