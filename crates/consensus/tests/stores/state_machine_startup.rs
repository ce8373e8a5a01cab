//! Tests that the log and the state store always contain the data that openraft needs after a restart.

use dwell_consensus::raft::log_store::LogStore;
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::types::{Entry, LogId, TypeConfig};
use dwell_test_support::stores::{copy_directory, rows};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{RaftState, StorageHelper};
use tempfile::TempDir;

use crate::stores::support::workload::Workload;
use crate::stores::support::{applied, apply, open_log, open_state, transfer};

/// A node's stores.
struct Node {
    log: LogStore,
    state: StateMachine,
    /// The data directory. It is declared last so that it is removed after the stores are closed.
    directory: TempDir,
}

impl Node {
    fn new() -> Node {
        Node::open(tempfile::tempdir().unwrap())
    }

    fn open(directory: TempDir) -> Node {
        let log = open_log(&directory.path().join("log"));
        let state = open_state(&directory.path().join("state")).unwrap();
        Node { log, state, directory }
    }

    /// Simulates a crash. Returns a copy of the node without any data that has not yet been written to disk.
    fn killed(&self) -> Node {
        let copy = tempfile::tempdir().unwrap();
        copy_directory(self.directory.path(), copy.path());
        Node::open(copy)
    }

    /// Appends, commits and applies `entries`, as openraft does.
    async fn append_and_apply(&mut self, entries: &[Entry]) {
        self.log.blocking_append(entries.to_vec()).await.unwrap();
        self.log.save_committed(entries.last().map(|entry| entry.log_id)).await.unwrap();
        apply(&mut self.state, entries).await.unwrap();
    }

    async fn snapshot(&mut self) -> LogId {
        let snapshot = self.state.get_snapshot_builder().await.build_snapshot().await.unwrap();
        snapshot.meta.last_log_id.unwrap()
    }

    async fn reconcile(&mut self) -> std::io::Result<bool> {
        self.state.reconcile(&self.log.get_log_state().await.unwrap()).await
    }

    /// Runs openraft's startup procedure on the stores.
    async fn start(&mut self) -> RaftState<TypeConfig> {
        StorageHelper::new(&mut self.log, &mut self.state).with_id(1).get_initial_state().await.unwrap()
    }
}

#[tokio::test]
async fn the_log_is_never_purged_beyond_what_a_killed_state_machine_has() {
    let workload = Workload::new(71, 400);
    let mut node = Node::new();
    for round in 0..8 {
        let entries = &workload.entries[round * 50..][..50];
        node.append_and_apply(&entries[..30]).await;
        // Purge all entries that the snapshot covers. This is the worst case, because openraft never purges beyond the
        // snapshot.
        let snapshot = node.snapshot().await;
        node.log.purge(snapshot).await.unwrap();
        node.append_and_apply(&entries[30..]).await;

        let mut killed = node.killed();
        let found = applied(&mut killed.state).await.0;
        assert!(found >= Some(snapshot), "round {round}: {found:?} is older than the snapshot");
        killed.start().await;
        // The latest commit index was lost in the crash. Apply the remaining entries as if the leader had resent that
        // index.
        let position = applied(&mut killed.state).await.0.unwrap().index as usize + 1;
        apply(&mut killed.state, &workload.entries[position..round * 50 + 50]).await.unwrap();
        assert_eq!(rows(killed.state.store()), rows(&workload.stores[round * 50 + 49]), "round {round}");
    }
}

#[tokio::test]
async fn entries_after_the_last_flush_are_replayed_at_startup() {
    let workload = Workload::new(72, 120);
    let mut node = Node::new();
    node.append_and_apply(&workload.entries[..60]).await;
    node.state.store().flush().unwrap();
    node.append_and_apply(&workload.entries[60..119]).await;
    // The commit index is persisted lazily. Append another entry to force the index to disk.
    node.log.blocking_append(workload.entries[119..].to_vec()).await.unwrap();

    let mut killed = node.killed();
    assert_eq!(applied(&mut killed.state).await.0, Some(workload.entries[59].log_id));
    killed.start().await;
    assert_eq!(applied(&mut killed.state).await.0, Some(workload.entries[118].log_id));
    assert_eq!(rows(killed.state.store()), rows(&workload.stores[118]));
}

#[tokio::test]
async fn an_interrupted_snapshot_installation_completes_at_startup() {
    let workload = Workload::new(73, 100);
    let mut source = Node::new();
    source.append_and_apply(&workload.entries).await;
    let snapshot = source.state.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let mut node = Node::new();
    node.append_and_apply(&workload.entries[..20]).await;
    node.state.store().flush().unwrap();
    // Simulate a crash during installation: the snapshot is stored, but `CURRENT` still names the old database.
    let before = node.killed();
    let received = transfer(&snapshot.snapshot, &node.state);
    node.state.install_snapshot(&snapshot.meta, received).await.unwrap();
    let Node { log, state, directory } = before;
    drop((log, state));
    copy_directory(&node.directory.path().join("state/snapshots"), &directory.path().join("state/snapshots"));
    assert!(directory.path().join("state/db-1").exists());

    let mut killed = Node::open(directory);
    assert_eq!(applied(&mut killed.state).await.0, Some(workload.entries[19].log_id));
    let state = killed.start().await;
    assert_eq!(applied(&mut killed.state).await.0, Some(workload.entries[99].log_id));
    assert_eq!(state.snapshot_meta.last_log_id, Some(workload.entries[99].log_id));
    assert_eq!(rows(killed.state.store()), rows(&workload.stores[99]));
}

#[tokio::test]
async fn a_state_that_is_ahead_of_its_log_is_covered_by_a_snapshot() {
    let workload = Workload::new(74, 100);
    let mut node = Node::new();
    node.append_and_apply(&workload.entries[..40]).await;
    let old = node.snapshot().await;
    node.append_and_apply(&workload.entries[40..60]).await;
    // Simulate a state store that is ahead of the log: other nodes committed these entries, and this node applied and
    // flushed them before syncing its own log.
    apply(&mut node.state, &workload.entries[60..100]).await.unwrap();
    node.state.store().flush().unwrap();

    let mut killed = node.killed();
    let last_log_id = killed.log.get_log_state().await.unwrap().last_log_id;
    assert_eq!(last_log_id, Some(workload.entries[59].log_id));
    let current = killed.state.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(old));
    assert!(killed.reconcile().await.unwrap());
    let state = killed.start().await;
    let last_applied = Some(workload.entries[99].log_id);
    assert_eq!(killed.log.get_log_state().await.unwrap().last_purged_log_id, last_applied);
    assert_eq!(state.snapshot_meta.last_log_id, last_applied, "the snapshot should reach the start of the log");
    assert!(!killed.reconcile().await.unwrap(), "a second snapshot should not be needed");
}

#[tokio::test]
async fn a_state_that_is_not_ahead_of_its_log_needs_no_snapshot() {
    let workload = Workload::new(75, 20);
    let mut node = Node::new();
    assert!(!node.reconcile().await.unwrap());
    node.append_and_apply(&workload.entries).await;
    assert!(!node.reconcile().await.unwrap());
    assert!(node.state.get_current_snapshot().await.unwrap().is_none());
}

#[tokio::test]
async fn a_state_older_than_the_start_of_its_log_is_restored_from_its_snapshot() {
    let workload = Workload::new(76, 61);
    let mut node = Node::new();
    node.append_and_apply(&workload.entries[..20]).await;
    node.state.store().flush().unwrap();
    let earlier = tempfile::tempdir().unwrap();
    copy_directory(&node.directory.path().join("state"), &earlier.path().join("state"));
    node.append_and_apply(&workload.entries[20..60]).await;
    let snapshot = node.snapshot().await;
    node.log.purge(snapshot).await.unwrap();
    // Log purges are persisted lazily. Append more entries to force the purge to disk.
    node.log.blocking_append(workload.entries[60..].to_vec()).await.unwrap();
    let gone_back = |with: &[&str]| {
        let copy = tempfile::tempdir().unwrap();
        copy_directory(earlier.path(), copy.path());
        with.iter().for_each(|part| copy_directory(&node.directory.path().join(part), &copy.path().join(part)));
        Node::open(copy)
    };

    let mut with_snapshot = gone_back(&["log", "state/snapshots"]);
    assert!(!with_snapshot.reconcile().await.unwrap());
    with_snapshot.start().await;
    assert_eq!(rows(with_snapshot.state.store()), rows(&workload.stores[59]));
}
