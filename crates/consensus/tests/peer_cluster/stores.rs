//! Helpers that open on-disk stores and build proposals.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dwell_consensus::raft::handle::{Raft, with_state};
use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::state_machine::{ApplyObserver, StateMachine};
use dwell_consensus::types::{DEFAULT_GROUP, Proposal};
use dwell_machine::{
    Batch, Command, Content, DeclareQueue, Effect, Machine, Publish, PublishMessage, QueueSettings, Released,
};
use dwell_storage::log::{Log, LogOptions};
use dwell_storage::state::{StateOptions, StateResources, StateStore};

const QUEUE: &str = "orders";

struct NoopObserver;

impl ApplyObserver for NoopObserver {
    fn applied(&self, _effects: Vec<Effect>, _released: Vec<Released>, _machine: &Machine) {}

    fn replaced(&self, _machine: &Machine) {}
}

/// A guard that keeps a node's stores open after the node is killed. Closing the stores would trigger a slow flush,
/// which would not happen in a real crash.
pub type Hold = Box<dyn Any + Send>;

/// Opens a node's stores. Also returns the directory for incoming snapshots.
pub fn open(directory: &Path) -> (LogStore, StateMachine, PathBuf, Hold) {
    let log = Log::open(&directory.join("log"), LogOptions::default()).unwrap();
    let log_store = LogStore::open(log.clone(), DEFAULT_GROUP).unwrap();
    // A node's announcer decides which format the cluster may adopt.
    let options =
        StateOptions { memory_bytes: 32 << 20, newest_format: dwell_machine::NEXT_FORMAT, ..StateOptions::default() };
    let resources = StateResources::new(options).unwrap();
    let state = StateStore::open(&directory.join("state"), &resources).unwrap();
    let snapshots = state.snapshot_directory().to_path_buf();
    let hold = Box::new((log, state.reader()));
    let state_machine = StateMachine::open(state, Arc::new(NoopObserver), &prometheus::Registry::new()).unwrap();
    let state_machine = state_machine.with_log(log_store.clone());
    (log_store, state_machine, snapshots, hold)
}

/// Returns a proposal that declares the queue used by [`message`].
pub fn queue() -> Proposal {
    let settings = QueueSettings { lease_timeout_ms: 30_000, ..QueueSettings::default() };
    propose(Command::DeclareQueue(DeclareQueue { queue: QUEUE.to_owned(), settings, ..Default::default() }))
}

/// Returns a proposal that publishes one message with `body`.
pub fn message(body: impl Into<Bytes>) -> Proposal {
    let content = Content { body: body.into(), ..Content::default() };
    let message = PublishMessage { routing_key: QUEUE.to_owned(), content, ..PublishMessage::default() };
    propose(Command::Publish(Publish { messages: vec![message], producer: None }))
}

fn propose(command: Command) -> Proposal {
    Proposal::new(Batch::encode(1, [command]))
}

/// Returns a description of a node's queues, for comparing replicas.
pub async fn contents(raft: &Raft) -> String {
    let describe = |state_machine: &mut StateMachine| format!("{:?}", state_machine.machine().queues("", None, 100));
    with_state(raft, describe).await.unwrap()
}
