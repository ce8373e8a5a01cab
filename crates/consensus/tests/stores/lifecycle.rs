//! Tests that damage to a replica's files is detected and handled correctly.

use std::fs;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use dwell_consensus::identity::ClusterIdentity;
use dwell_consensus::raft::codec::{self, Owner};
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::replica::lifecycle::{Assignment, HaltReason, Outcome, Placement, ReplicaStorage, ReplicaStores};
use dwell_storage::corruption::CorruptPart;
use dwell_storage::data_directory::DataDirectory;
use dwell_storage::log::{Log, LogOptions};
use dwell_storage::state::{StateOptions, StateResources};
use dwell_test_support::stores::{copy_directory, rows};
use futures::FutureExt as _;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{RaftLogReader as _, StorageHelper};
use prometheus::Registry;
use tempfile::TempDir;

use crate::stores::support::workload::Workload;
use crate::stores::support::{Recorder, apply};

const OWNER: Owner = Owner { cluster_id: Some(7), group_id: 2 };
const ALONE: Placement = Placement { assignment: Assignment::Assigned, is_current: true, has_peers: false };
const WITH_PEERS: Placement = Placement { has_peers: true, ..ALONE };
const ENTRIES: usize = 40;

/// A stopped test replica. The first half of its log is covered by a snapshot and has been purged.
struct Replica {
    owner: Owner,
    storage: ReplicaStorage,
    workload: Workload,
    root: TempDir,
}

impl Replica {
    async fn new(owner: Owner) -> Replica {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(root.path());
        let options = LogOptions { votes_directory: Some(directory.votes()), ..LogOptions::default() };
        let storage = ReplicaStorage {
            logs: Log::open(&directory.log(), options).unwrap(),
            directories: directory.replicas(),
            resources: StateResources::new(StateOptions::default()).unwrap(),
        };
        let replica = Replica { owner, storage, workload: Workload::new(1, ENTRIES), root };
        let ReplicaStores { mut log, state, .. } = replica.open(ALONE, &[]).await;
        let cluster = ClusterIdentity::new(owner.cluster_id, 1, |_| Ok(()));
        let mut machine = machine(state).owned_by(cluster, owner.group_id);
        let entries = &replica.workload.entries;
        log.save_vote(&codec::vote(1000, 1, true)).await.unwrap();
        log.blocking_append(entries.clone()).await.unwrap();
        log.save_committed(Some(entries[ENTRIES - 1].log_id)).await.unwrap();
        apply(&mut machine, &entries[..ENTRIES / 2]).await.unwrap();
        let snapshot = machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        log.purge(snapshot.meta.last_log_id.unwrap()).await.unwrap();
        apply(&mut machine, &entries[ENTRIES / 2..]).await.unwrap();
        replica
    }

    fn path(&self) -> PathBuf {
        self.storage.directories.path(self.owner.group_id)
    }

    async fn reconcile(&self, placement: Placement, expected_faults: &[CorruptPart]) -> Outcome {
        let mut faults = Vec::new();
        let outcome = self.storage.reconcile(self.owner, placement, |fault| faults.push(fault.clone())).await.unwrap();
        assert!(faults.iter().map(|fault| &fault.part).eq(expected_faults), "{faults:?}");
        outcome
    }

    async fn open(&self, placement: Placement, expected_faults: &[CorruptPart]) -> ReplicaStores {
        let Outcome::Opened(stores) = self.reconcile(placement, expected_faults).await else { panic!("not opened") };
        *stores
    }

    async fn assert_halts(&self, expected_faults: &[CorruptPart]) {
        let outcome = self.reconcile(ALONE, expected_faults).await;
        assert!(matches!(outcome, Outcome::Halted(halted) if halted.reason == HaltReason::NoPeers));
    }

    /// Asserts that the replica is allowed to vote and does not need to recover any data from a peer.
    async fn assert_complete(&self, expected_faults: &[CorruptPart]) {
        let ReplicaStores { mut log, state, gate } = self.open(ALONE, expected_faults).await;
        let mut machine = machine(state);
        machine.replay(&mut log).await.unwrap();
        assert_eq!(rows(machine.store()), rows(&self.workload.stores[ENTRIES - 1]));
        StorageHelper::new(&mut log, &mut machine).with_id(1).get_initial_state().await.unwrap();
        assert!(!gate.is_recovering());
    }

    async fn report(&self, part: CorruptPart) {
        self.open(ALONE, &[]).await.state.resources().corruption().report(part, "a checksum");
    }
}

fn machine(state: dwell_storage::state::StateStore) -> StateMachine {
    StateMachine::open(state, Arc::new(Recorder::default()), &Registry::new()).unwrap()
}

#[tokio::test]
async fn state_and_snapshot_are_each_rebuilt_from_the_other() {
    let replica = Replica::new(OWNER).await;
    for part in [CorruptPart::State, CorruptPart::Snapshot, CorruptPart::State] {
        replica.report(part).await;
        replica.assert_complete(&[part]).await;
    }
}

#[tokio::test]
async fn an_accepted_loss_is_reported_across_restarts_until_its_mark_is_removed() {
    let replica = Replica::new(OWNER).await;
    let reported = async || replica.open(WITH_PEERS, &[]).await.gate.accepted_loss().term();
    fs::write(replica.path().join("ACCEPT_LOSS"), "").unwrap();
    for _ in 0..2 {
        assert_eq!(reported().await, Some(1000));
        assert!(!replica.path().join("ACCEPT_LOSS").exists());
    }
    fs::remove_file(replica.path().join("DATA_LOST")).unwrap();
    assert_eq!(reported().await, None);
}

#[tokio::test]
async fn a_state_of_an_unsupported_format_is_refused_and_not_quarantined() {
    use dwell_machine::{COMMAND_FORMAT, NEXT_FORMAT, Store as _, Table};

    for (format, message) in [(COMMAND_FORMAT - 1, "dwell backup restore"), (NEXT_FORMAT, "use the newer version")] {
        let replica = Replica::new(OWNER).await;
        let mut state = replica.open(ALONE, &[]).await.state;
        let (_, key, meta) = replica.workload.stores[ENTRIES - 1].rows().find(|row| row.0 == Table::Meta).unwrap();
        // Append a second value for protobuf field 20 (`command_format`), which overrides the stored value.
        state.put(Table::Meta, key, bytes::Bytes::from([&meta[..], &[0xa0, 0x01, format as u8]].concat()));
        state.commit(&state.applied().unwrap().unwrap()).unwrap();
        state.flush().unwrap();
        let before = rows(&state);
        drop(state);

        // Start twice. If the first start wrongly marked the state store as corrupt, the second start would discard it.
        for _ in 0..2 {
            let state = replica.open(WITH_PEERS, &[]).await.state;
            assert_eq!(rows(&state), before);
            let error = StateMachine::open(state, Arc::new(Recorder::default()), &Registry::new()).err().unwrap();
            assert!(error.to_string().contains(message), "{error}");
        }
    }
}

#[tokio::test]
async fn corruption_in_a_shared_file_is_found_in_both_parts() {
    for part in [CorruptPart::State, CorruptPart::Snapshot] {
        let replica = Replica::new(OWNER).await;
        replica.report(part).await;
        let files = fs::read_dir(replica.path().join("snapshots/1")).unwrap().map(|entry| entry.unwrap().path());
        for table in files.filter(|path| path.extension().is_some_and(|extension| extension == "sst")) {
            let mut bytes = fs::read(&table).unwrap();
            bytes[10] ^= 1;
            fs::write(table, bytes).unwrap();
        }
        replica.assert_halts(&[CorruptPart::State, CorruptPart::Snapshot]).await;
    }
}

#[tokio::test]
async fn files_of_another_group_or_cluster_are_recognized_although_their_log_ids_match() {
    for other in [Owner { group_id: 3, ..OWNER }, Owner { cluster_id: Some(8), ..OWNER }] {
        let other = Replica::new(other).await;
        for (name, part) in [("db-1", CorruptPart::State), ("snapshots", CorruptPart::Snapshot)] {
            let replica = Replica::new(OWNER).await;
            fs::remove_dir_all(replica.path().join(name)).unwrap();
            copy_directory(&other.path().join(name), &replica.path().join(name));
            replica.assert_complete(&[part]).await;
        }
    }
}

#[tokio::test]
async fn the_log_of_a_missing_state_is_kept_until_a_leader_sends_entries() {
    let replica = Replica::new(OWNER).await;
    let hidden = replica.root.path().join("hidden");
    let put_back = || {
        fs::remove_dir_all(replica.path()).unwrap();
        fs::rename(&hidden, replica.path()).unwrap();
    };
    fs::rename(replica.path(), &hidden).unwrap();
    replica.assert_halts(&[CorruptPart::State]).await;
    assert!(!replica.path().exists());
    assert!(replica.open(WITH_PEERS, &[CorruptPart::State]).await.gate.is_recovering());
    put_back();
    replica.assert_complete(&[]).await;

    fs::rename(replica.path(), &hidden).unwrap();
    let mut log = replica.open(WITH_PEERS, &[CorruptPart::State]).await.log;
    log.blocking_append(replica.workload.entries[..3].to_vec()).await.unwrap();
    put_back();
    assert!(replica.open(WITH_PEERS, &[]).await.gate.is_recovering(), "the log records that it is incomplete");
}

#[tokio::test]
async fn a_replica_that_is_moved_back_keeps_its_vote_and_catches_up_first() {
    let replica = Replica::new(OWNER).await;
    replica.reconcile(Placement { assignment: Assignment::Elsewhere, ..WITH_PEERS }, &[]).await;
    assert!(!replica.path().exists());
    let mut stores = replica.open(WITH_PEERS, &[]).await;
    assert!(stores.gate.is_recovering() && stores.log.read_vote().await.unwrap().is_some());
    drop(stores);
    replica.reconcile(Placement { assignment: Assignment::Deleted, ..ALONE }, &[]).await;
    assert!(replica.storage.groups().unwrap().is_empty());
}

#[tokio::test]
async fn every_handle_to_the_files_delays_their_release() {
    let replica = Replica::new(OWNER).await;
    for kept in 0..4 {
        let state = replica.open(ALONE, &[]).await.state;
        let handles: [Box<dyn Send>; 4] = [
            Box::new(state.snapshot_builder()),
            Box::new(state.current_snapshot().unwrap()),
            Box::new(state.digester()),
            Box::new(state.reader()),
        ];
        let handle = handles.into_iter().nth(kept);
        let mut released = pin!(state.resources().corruption().clone().released());
        drop(state);
        assert!(released.as_mut().now_or_never().is_none(), "handle {kept}");
        drop(handle);
        released.await;
    }
}

#[tokio::test]
async fn a_replica_that_cannot_be_opened_can_be_removed() {
    let replica = Replica::new(OWNER).await;
    fs::remove_file(replica.path().join("CURRENT")).unwrap();
    fs::create_dir(replica.path().join("CURRENT")).unwrap();
    assert!(replica.storage.reconcile(OWNER, ALONE, |_| {}).await.is_err());
    replica.reconcile(Placement { assignment: Assignment::Deleted, ..ALONE }, &[]).await;
    assert!(!replica.path().exists());
}
