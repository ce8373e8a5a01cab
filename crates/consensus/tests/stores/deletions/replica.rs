//! A state machine on a real store, without Raft.

use std::time::{Duration, Instant};

use dwell_machine::{
    Applied, Command, DeclareQueue, Machine, MutateById, Mutation, MutationOutcome, Publish, PublishMessage,
    QueueSettings, Recall, Reply,
};
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::state::{CompactionPlan, StateOptions, StateResources, StateStore};
use tempfile::TempDir;

pub const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The number of messages or commands in a log entry.
pub const BATCH: u64 = 500;

pub struct Replica {
    pub machine: Machine,
    pub store: StateStore,
    pub now_ms: u64,
    /// The data directory. It is declared last so that it is removed after the store is closed.
    directory: TempDir,
}

impl Replica {
    pub fn new() -> Replica {
        let directory = tempfile::tempdir().unwrap();
        let resources = StateResources::new(StateOptions::default()).unwrap();
        let store = StateStore::open(&DataDirectory::new(directory.path()).groups().join("1"), &resources).unwrap();
        Replica { machine: Machine::open(&store).unwrap(), store, now_ms: 20_000 * DAY_MS, directory }
    }

    pub fn apply(&mut self, commands: Vec<Command>) -> Applied {
        let applied = self.machine.apply(&mut self.store, self.now_ms, commands).unwrap();
        self.store.commit(b"applied").unwrap();
        applied
    }

    pub fn declare(&mut self, queue: &str, settings: QueueSettings) {
        self.apply(vec![Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })]);
    }

    pub fn publish(&mut self, messages: impl Iterator<Item = PublishMessage>) {
        let mut messages = messages.peekable();
        while messages.peek().is_some() {
            let messages = messages.by_ref().take(BATCH as usize).collect();
            self.apply(vec![Command::Publish(Publish { messages, producer: None })]);
        }
    }

    /// Recalls messages in one log entry, and checks that each was found.
    pub fn recall(&mut self, queue: &str, message_ids: impl Iterator<Item = String>) {
        let mutation = Some(Mutation::Recall(Recall {}));
        let recall = |message_id| MutateById { queue: queue.into(), message_id, mutation, ..Default::default() };
        for reply in self.apply(message_ids.map(recall).map(Command::MutateById).collect()).replies {
            let Reply::Mutated { outcomes, .. } = reply else { panic!("unexpected reply: {reply:?}") };
            assert!(matches!(outcomes[..], [(_, MutationOutcome::Done)]), "{outcomes:?}");
        }
    }

    /// Takes a snapshot, and then plans compactions as a node with enough disk space does, until none is left to run.
    pub fn snapshot_and_compact(&self) {
        self.store.snapshot_builder().build().unwrap();

        let plan = || CompactionPlan::measure(self.store.resources(), &[self.store.reader()]).unwrap();
        let deadline = Instant::now() + Duration::from_secs(600);
        while plan().apply(u64::MAX, false).unwrap() || self.store.reader().is_compacting().unwrap() {
            assert!(Instant::now() < deadline, "compaction did not end");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns the disk space that the database uses.
    pub fn state_bytes(&self) -> u64 {
        DataDirectory::new(self.directory.path()).space().state_bytes
    }
}
