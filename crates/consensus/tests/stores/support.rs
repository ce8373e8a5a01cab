//! Shared helpers for the state machine tests.

pub mod workload;

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::state_machine::{ApplyObserver, StateMachine};
use dwell_consensus::types::{DEFAULT_GROUP, Entry, LogId, StoredMembership};
use dwell_machine::{Effect, Machine, Released};
use dwell_storage::log::{Log, LogOptions};
use dwell_storage::snapshot::{Snapshot, SnapshotReceiver};
use dwell_storage::state::{StateOptions, StateResources, StateStore};
use openraft::storage::RaftStateMachine;
use parking_lot::Mutex;
use prometheus::Registry;

/// An observer that records every notification.
#[derive(Default)]
pub struct Recorder {
    pub observed: Mutex<Observations>,
}

#[derive(Debug, Default, Clone, PartialEq)]
pub struct Observations {
    pub effects: Vec<Effect>,
    pub released: Vec<Released>,
    pub next_wake_ms: Option<u64>,
    pub replacements: usize,
}

impl ApplyObserver for Recorder {
    fn applied(&self, effects: Vec<Effect>, released: Vec<Released>, machine: &Machine) {
        let mut observed = self.observed.lock();
        observed.effects.extend(effects);
        observed.released.extend(released);
        observed.next_wake_ms = machine.next_wake_ms();
    }

    fn replaced(&self, machine: &Machine) {
        let mut observed = self.observed.lock();
        observed.next_wake_ms = machine.next_wake_ms();
        observed.replacements += 1;
    }
}

pub fn open_state(directory: &Path) -> io::Result<StateMachine> {
    open_observed(directory, Arc::new(Recorder::default()))
}

pub fn open_observed(directory: &Path, observer: Arc<dyn ApplyObserver>) -> io::Result<StateMachine> {
    static RESOURCES: OnceLock<StateResources> = OnceLock::new();
    let resources = RESOURCES.get_or_init(|| StateResources::new(StateOptions::default()).unwrap());
    StateMachine::open(StateStore::open(directory, resources)?, observer, &Registry::new())
}

pub fn open_log(directory: &Path) -> LogStore {
    let log = Log::open(directory, LogOptions { file_bytes: 1 << 20, ..LogOptions::default() }).unwrap();
    LogStore::open(log, DEFAULT_GROUP).unwrap()
}

/// Applies log entries and discards their replies.
pub async fn apply(machine: &mut StateMachine, entries: &[Entry]) -> io::Result<()> {
    machine.apply(futures::stream::iter(entries.iter().cloned().map(|entry| Ok((entry, None))))).await
}

pub async fn applied(machine: &mut StateMachine) -> (Option<LogId>, StoredMembership) {
    machine.applied_state().await.unwrap()
}

/// Copies a snapshot to another state machine's snapshot directory, as a network transfer does.
pub fn transfer(snapshot: &Snapshot, to: &StateMachine) -> Snapshot {
    let mut receiver = SnapshotReceiver::new(to.store().snapshot_directory(), snapshot.manifest_bytes()).unwrap();
    for file in snapshot.files() {
        receiver.write(&file.name, 0, &snapshot.read(file, 0, usize::MAX).unwrap()).unwrap();
    }
    receiver.finish().unwrap()
}
