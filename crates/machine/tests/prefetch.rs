//! Tests that `Machine::look_up` reads the rows that applying a command reads.

use std::cell::RefCell;
use std::collections::BTreeSet;

use dwell_machine::{
    Binding, Command, ConflictAction, Content, DeclareExchange, DeclareQueue, ExpireNow, Lookup, Machine, MemoryStore,
    Mutate, MutateById, Mutation, OnConflict, Publish, PublishMessage, Recall, Reply, Reschedule, RowKey, Store,
    StoreError, StoreRead, Table, Value,
};

const DAY_MS: u64 = 86_400_000;

/// A store that records the first key of each read.
#[derive(Default)]
struct RecordingStore {
    rows: MemoryStore,
    reads: RefCell<BTreeSet<(Table, Vec<u8>)>>,
}

impl RecordingStore {
    fn record(&self, table: Table, key: &[u8]) {
        // These logs are read only at their ends, whichever message a command names.
        if !matches!(table, Table::Endings | Table::History | Table::HistoryIndex) {
            self.reads.borrow_mut().insert((table, key.to_vec()));
        }
    }
}

impl StoreRead for RecordingStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Value>, StoreError> {
        self.record(table, key);
        self.rows.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(RowKey, Value)>, StoreError> {
        self.record(table, from);
        self.rows.scan(table, from, to, limit)
    }
}

impl Store for RecordingStore {
    fn put(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.rows.put(table, key, value);
    }

    fn insert(&mut self, table: Table, key: &[u8], value: impl Into<Value>) {
        self.rows.insert(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.rows.delete(table, key);
    }
}

fn message() -> PublishMessage {
    let content = Content { message_id: "order".into(), ..Content::default() };
    PublishMessage { routing_key: "q".into(), content, delay_ms: 10 * DAY_MS, ..PublishMessage::default() }
}

fn publish(message: PublishMessage) -> Command {
    Command::Publish(Publish { messages: vec![message], producer: None })
}

/// Returns a store with `message`, and a machine whose caches are empty.
fn stored(message: PublishMessage) -> (Machine, RecordingStore) {
    let binding =
        Binding { exchange: "x".into(), destination: "q".into(), routing_key: "q".into(), ..Binding::default() };
    let commands = vec![
        Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..Default::default() }),
        Command::DeclareExchange(DeclareExchange { exchange: "x".into(), routes_when_due: true, ..Default::default() }),
        Command::Bind(binding),
        publish(message),
    ];
    let mut store = RecordingStore::default();
    let applied = Machine::open(&store).unwrap().apply(&mut store, 1, commands).unwrap();
    assert!(!applied.replies.iter().any(|reply| matches!(reply, Reply::Refused(_))), "{:?}", applied.replies);

    let machine = Machine::open(&store).unwrap();
    store.reads.take();
    (machine, store)
}

/// Returns the commands that look up `original`, which has the given sequence number.
fn commands(original: &PublishMessage, sequence: u64) -> Vec<Command> {
    let mut commands = Vec::new();
    let reschedule = Reschedule { delay_ms: 20 * DAY_MS, due_at_ms: 0 };
    for mutation in [Mutation::Recall(Recall {}), Mutation::Reschedule(reschedule), Mutation::ExpireNow(ExpireNow {})] {
        let by_id = MutateById { queue: "q".into(), message_id: "order".into(), ..Default::default() };
        commands.push(Command::MutateById(MutateById { mutation: Some(mutation), ..by_id }));
        let by_handle = Mutate { queue: "q".into(), sequences: vec![sequence], ..Default::default() };
        commands.push(Command::Mutate(Mutate { mutation: Some(mutation), ..by_handle }));
    }
    for action in [ConflictAction::Keep, ConflictAction::Replace, ConflictAction::ReplaceDueTime] {
        let on_conflict = Some(OnConflict { action: action.into(), max_wait_ms: 0 });
        commands.push(publish(PublishMessage { on_conflict, ..original.clone() }));
    }
    commands
}

#[test]
fn a_lookup_reads_every_row_that_its_command_reads() {
    let originals = [
        message(),
        PublishMessage { ttl_ms: DAY_MS, ..message() },
        PublishMessage { group: "customer".into(), ..message() },
        PublishMessage { dedupe_id: "once".into(), ..message() },
        PublishMessage { dedupe_id: "once".into(), unique: true, ..message() },
        PublishMessage { on_conflict: Some(OnConflict::default()), ..message() },
        PublishMessage { exchange: "x".into(), ..message() },
    ];
    let mut missed = Vec::new();
    for (case, original) in originals.iter().enumerate() {
        let (machine, store) = stored(original.clone());
        let found = machine.messages_by_id(&store, "q", "order", 0).unwrap().unwrap();

        for (number, command) in commands(original, found.messages[0].sequence).into_iter().enumerate() {
            let (mut machine, mut store) = stored(original.clone());
            for lookup in Lookup::of(&command, |_| true) {
                machine.look_up(&store, &lookup);
            }
            let prefetched = store.reads.take();

            machine.apply(&mut store, 1, vec![command]).unwrap();
            let applied = store.reads.take();
            assert!(!applied.is_empty());
            missed.extend(applied.difference(&prefetched).map(|(table, _)| (case, number, *table)));
        }
    }
    assert_eq!(missed, []);
}

#[test]
fn a_plain_publish_has_no_lookups() {
    assert_eq!(Lookup::count(&publish(message())), 0);
}
