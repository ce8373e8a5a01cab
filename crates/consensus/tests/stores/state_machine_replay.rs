//! Tests that the same log always produces the same state, regardless of the store (memory or disk), crashes, restarts
//! and snapshot installation.

use std::sync::Arc;

use dwell_consensus::raft::codec::log_id_of;
use dwell_consensus::raft::state_machine::StateMachine;
use dwell_consensus::types::{Entry, Proposal};
use dwell_machine::{Batch, Command, Content, DeclareQueue, MemoryStore, Publish, PublishMessage};
use dwell_test_support::stores::{copy_directory, rows};
use futures::TryStreamExt as _;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader as _, RaftLogStorageExt as _, RaftSnapshotBuilder, RaftStateMachine};

use crate::stores::support::workload::{Random, Workload};
use crate::stores::support::{Recorder, applied, apply, open_log, open_observed, open_state, transfer};

const ENTRIES: usize = 600;

/// Returns the number of entries that the state machine has applied.
async fn position(machine: &mut StateMachine) -> usize {
    applied(machine).await.0.map_or(0, |log_id| log_id.index as usize + 1)
}

fn assert_same_rows(machine: &StateMachine, store: &MemoryStore, position: usize) {
    assert_eq!(rows(machine.store()), rows(store), "after {position} entries");
}

#[tokio::test]
async fn a_log_produces_the_same_rows_and_effects_on_disk_as_in_memory() {
    for seed in 1..=4 {
        let workload = Workload::new(seed, ENTRIES);
        let directory = tempfile::tempdir().unwrap();
        let recorder = Arc::new(Recorder::default());
        let mut machine = open_observed(directory.path(), recorder.clone()).unwrap();
        let mut random = Random(seed);
        let mut start = 0;
        while start < ENTRIES {
            let end = (start + 1 + random.below(40) as usize).min(ENTRIES);
            apply(&mut machine, &workload.entries[start..end]).await.unwrap();
            assert_same_rows(&machine, &workload.stores[end - 1], end);
            start = end;
        }
        assert_eq!(rows(&machine.reader()), rows(machine.store()), "a reader should see all rows");
        let observed = recorder.observed.lock();
        assert_eq!(observed.effects, workload.effects);
        assert!(observed.effects.len() > 100, "the workload should produce many effects");
        assert_eq!(observed.next_wake_ms, machine.machine().next_wake_ms());
    }
}

#[tokio::test]
async fn a_backlog_of_large_entries_is_applied_without_being_held_in_memory() {
    let publish = |bytes: usize| {
        let content = Content { body: vec![7; bytes].into(), ..Content::default() };
        let message = PublishMessage { routing_key: "q".into(), content, ..PublishMessage::default() };
        Command::Publish(Publish { messages: vec![message], producer: None })
    };
    let declare = Command::DeclareQueue(DeclareQueue { queue: "q".into(), ..DeclareQueue::default() });
    let commands = [declare].into_iter().chain([10, 5000, 900_000].repeat(12).into_iter().map(publish));
    let entries: Vec<Entry> = (0..)
        .zip(commands)
        .map(|(index, command)| Entry {
            log_id: log_id_of(1, 1, index),
            payload: EntryPayload::Normal(Proposal::new(Batch::encode(1, [command]))),
        })
        .collect();

    let directory = tempfile::tempdir().unwrap();
    let mut log = open_log(&directory.path().join("log"));
    log.blocking_append(entries.clone()).await.unwrap();
    log.release_cache();

    // This is how openraft reads the entries of an apply call.
    let held: Vec<Entry> = log.entries_stream(..).await.try_collect().await.unwrap();
    let size = |entry: &Entry| match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.batch().len(),
        _ => 0,
    };
    assert!(held.iter().map(size).sum::<usize>() < 5000);

    let mut expected = open_state(&directory.path().join("expected")).unwrap();
    apply(&mut expected, &entries).await.unwrap();
    let mut machine = open_state(&directory.path().join("state")).unwrap().with_log(log);
    apply(&mut machine, &held).await.unwrap();
    assert_eq!(position(&mut machine).await, entries.len());
    assert!(rows(machine.store()) == rows(expected.store()));

    let empty_log = open_log(&directory.path().join("empty"));
    let mut machine = open_state(&directory.path().join("other")).unwrap().with_log(empty_log);
    assert!(apply(&mut machine, &held).await.is_err(), "an entry must never be skipped");
}

#[tokio::test]
async fn crashes_and_restarts_at_any_point_produce_the_same_rows() {
    for seed in 11..=16 {
        let workload = Workload::new(seed, ENTRIES);
        let mut directory = tempfile::tempdir().unwrap();
        let mut machine = open_state(directory.path()).unwrap();
        let mut random = Random(seed);
        let mut replayed = 0;
        loop {
            let start = position(&mut machine).await;
            if start == ENTRIES {
                break;
            }
            let end = (start + 1 + random.below(80) as usize).min(ENTRIES);
            apply(&mut machine, &workload.entries[start..end]).await.unwrap();
            match random.below(5) {
                0 => machine.store().flush().unwrap(),
                1 => {
                    let copy = tempfile::tempdir().unwrap();
                    copy_directory(directory.path(), copy.path());
                    drop(machine);
                    machine = open_state(copy.path()).unwrap();
                    directory = copy;
                    replayed += end - position(&mut machine).await;
                }
                2 => {
                    drop(machine);
                    machine = open_state(directory.path()).unwrap();
                    assert_eq!(position(&mut machine).await, end, "a clean shutdown must lose no entries");
                }
                3 => drop(machine.get_snapshot_builder().await.build_snapshot().await.unwrap()),
                _ => {}
            }
            let now = position(&mut machine).await;
            if now > 0 {
                assert_same_rows(&machine, &workload.stores[now - 1], now);
            }
        }
        assert_same_rows(&machine, &workload.stores[ENTRIES - 1], ENTRIES);
        assert!(replayed > 0, "seed {seed} never required a replay after a crash");
    }
}

#[tokio::test]
async fn a_restart_reports_the_last_flushed_position_and_replays_to_the_same_rows() {
    let workload = Workload::new(21, ENTRIES);
    let directory = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let mut machine = open_state(directory.path()).unwrap();
    apply(&mut machine, &workload.entries[..200]).await.unwrap();
    machine.store().flush().unwrap();
    let flushed = applied(&mut machine).await;
    apply(&mut machine, &workload.entries[200..]).await.unwrap();
    let live = applied(&mut machine).await;
    copy_directory(directory.path(), copy.path());

    let mut killed = open_state(copy.path()).unwrap();
    assert_eq!(applied(&mut killed).await, flushed);
    assert_ne!(flushed, live);
    assert_same_rows(&killed, &workload.stores[199], 200);
    apply(&mut killed, &workload.entries[200..]).await.unwrap();
    assert_eq!(applied(&mut killed).await, live);
    assert_eq!(rows(killed.store()), rows(machine.store()));
    assert_eq!(killed.machine().next_wake_ms(), machine.machine().next_wake_ms());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_made_while_entries_are_applied_is_the_state_at_its_position() {
    let workload = Workload::new(31, ENTRIES);
    let directory = tempfile::tempdir().unwrap();
    let mut machine = open_state(directory.path()).unwrap();
    apply(&mut machine, &workload.entries[..100]).await.unwrap();
    for start in (100..ENTRIES).step_by(100) {
        let mut builder = machine.get_snapshot_builder().await;
        let building = tokio::spawn(async move { builder.build_snapshot().await });
        for entry in workload.entries[start..start + 100].chunks(1) {
            apply(&mut machine, entry).await.unwrap();
        }
        let snapshot = building.await.unwrap().unwrap();
        let covered = snapshot.meta.last_log_id.unwrap().index as usize + 1;
        assert!((start..=start + 100).contains(&covered), "{covered} of {start} to {}", start + 100);

        let other_directory = tempfile::tempdir().unwrap();
        let mut other = open_state(other_directory.path()).unwrap();
        let received = transfer(&snapshot.snapshot, &other);
        other.install_snapshot(&snapshot.meta, received).await.unwrap();
        assert_same_rows(&other, &workload.stores[covered - 1], covered);
        assert_eq!(applied(&mut other).await, (snapshot.meta.last_log_id, snapshot.meta.last_membership.clone()));
        apply(&mut other, &workload.entries[covered..]).await.unwrap();
        assert_same_rows(&other, &workload.stores[ENTRIES - 1], ENTRIES);
    }
    assert_same_rows(&machine, &workload.stores[ENTRIES - 1], ENTRIES);
}

#[tokio::test]
async fn an_installed_snapshot_replaces_the_machine_its_readers_and_its_snapshot() {
    let workload = Workload::new(41, ENTRIES);
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    let mut source = open_state(from.path()).unwrap();
    apply(&mut source, &workload.entries).await.unwrap();
    let snapshot = source.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let recorder = Arc::new(Recorder::default());
    let mut target = open_observed(to.path(), recorder.clone()).unwrap();
    apply(&mut target, &workload.entries[..50]).await.unwrap();
    let reader = target.reader();
    let before = recorder.observed.lock().clone();
    let received = transfer(&snapshot.snapshot, &target);
    target.install_snapshot(&snapshot.meta, received).await.unwrap();

    let observed = recorder.observed.lock().clone();
    assert_eq!(observed.replacements, before.replacements + 1);
    assert_eq!(observed.effects, before.effects, "installing a snapshot must not repeat its effects");
    assert_eq!(observed.next_wake_ms, source.machine().next_wake_ms());
    assert_eq!(rows(&reader), rows(source.store()));
    assert_eq!(target.machine().now_ms(), source.machine().now_ms());
    let current = target.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta, snapshot.meta);

    drop((target, reader, current));
    let mut restarted = open_state(to.path()).unwrap();
    assert_eq!(applied(&mut restarted).await, applied(&mut source).await);
    assert_eq!(restarted.get_current_snapshot().await.unwrap().unwrap().meta, snapshot.meta);
    assert_same_rows(&restarted, &workload.stores[ENTRIES - 1], ENTRIES);
}

#[tokio::test]
async fn a_snapshot_with_mismatched_metadata_is_rejected() {
    let workload = Workload::new(51, 50);
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    let mut source = open_state(from.path()).unwrap();
    apply(&mut source, &workload.entries).await.unwrap();
    let snapshot = source.get_snapshot_builder().await.build_snapshot().await.unwrap();
    let mut target = open_state(to.path()).unwrap();
    let mut meta = snapshot.meta.clone();
    meta.last_log_id = Some(log_id_of(1, 1, 1000));
    let received = transfer(&snapshot.snapshot, &target);
    assert!(target.install_snapshot(&meta, received).await.is_err());
    assert_eq!(position(&mut target).await, 0);
    assert!(target.get_current_snapshot().await.unwrap().is_none());
}

#[tokio::test]
async fn an_entry_that_this_node_cannot_read_stops_it_and_is_not_skipped() {
    let workload = Workload::new(61, 20);
    let directory = tempfile::tempdir().unwrap();
    let mut machine = open_state(directory.path()).unwrap();
    apply(&mut machine, &workload.entries).await.unwrap();
    for payload in [&b""[..], b"\x63newer", b"\x01\xff\xff"] {
        let entry = Entry {
            log_id: log_id_of(9, 1, 20),
            payload: EntryPayload::Normal(Proposal::new(payload.to_vec().into())),
        };
        assert!(apply(&mut machine, &[entry]).await.is_err(), "{payload:?}");
        assert_eq!(position(&mut machine).await, 20);
    }
    drop(machine);
    let machine = open_state(directory.path()).unwrap();
    assert_same_rows(&machine, &workload.stores[19], 20);
}
