//! Tests log store behavior that openraft's test suite does not cover: reopening, sharing and limits.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use dwell_consensus::raft::codec::{decode_entry, encode_entry, log_id_of, vote};
use dwell_consensus::raft::log_store::{LogStore, REPLICATE_BYTES_MAX};
use dwell_consensus::types::{Entry, NodeAddress, Proposal, TypeConfig};
use dwell_storage::corruption::CorruptPart;
use dwell_storage::log::{GroupLogs, Log, LogEntry, LogOptions};
use futures::TryStreamExt;
use openraft::alias::OneshotReceiverOf;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::{EntryPayload, Membership};

fn open_log(directory: &Path, tail_bytes_max: usize) -> Arc<Log> {
    Log::open(directory, LogOptions { tail_bytes_max, ..LogOptions::default() }).unwrap()
}

fn open(directory: &Path) -> LogStore {
    LogStore::open(open_log(directory, LogOptions::default().tail_bytes_max), 1).unwrap()
}

/// Opens a log store with the entry cache disabled, so that all entries are read from the log files.
fn open_without_tail(directory: &Path) -> LogStore {
    LogStore::open(open_log(directory, 0), 1).unwrap()
}

fn entry(term: u64, index: u64, length: usize) -> Entry {
    let payload = EntryPayload::Normal(Proposal::new(Bytes::from(vec![index as u8; length])));
    Entry { log_id: log_id_of(term, 1, index), payload }
}

fn entries(term: u64, range: Range<u64>) -> Vec<Entry> {
    range.map(|index| entry(term, index, 100)).collect()
}

/// Appends entries, and returns a receiver for the result of the flush.
async fn append_queued(store: &mut LogStore, entries: Vec<Entry>) -> OneshotReceiverOf<TypeConfig, io::Result<()>> {
    let (sender, flushed) = TypeConfig::oneshot();
    store.append(entries, IOFlushed::signal(sender)).await.unwrap();
    flushed
}

async fn append(store: &mut LogStore, entries: Vec<Entry>) {
    append_queued(store, entries).await.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_entry_that_was_corrupted_before_it_was_written_is_reported_when_read() {
    let directory = tempfile::tempdir().unwrap();
    let log = open_log(directory.path(), 0);
    let mut corrupt = encode_entry(&entry(1, 0, 100)).to_vec();
    corrupt[50] ^= 1;
    let written = vec![LogEntry::new(0, corrupt.into()), LogEntry::new(1, encode_entry(&entry(1, 1, 100)))];
    log.append(1, written, Box::new(|_| {})).await.unwrap();
    let mut store = LogStore::open(log.clone(), 1).unwrap();
    assert!(store.try_get_log_entries(..).await.is_err());
    assert_eq!(log.corruption().corruption().map(|corruption| corruption.part), Some(CorruptPart::Log));
}

#[tokio::test]
async fn a_log_that_the_first_leader_has_emptied_is_not_taken_for_a_new_disk() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    assert!(store.is_unused());

    append(&mut store, entries(0, 0..1)).await;
    store.save_vote(&vote(1, 2, true)).await.unwrap();
    store.truncate_after(None).await.unwrap();
    drop(store);

    let mut store = open(directory.path());
    assert_eq!(store.get_log_state().await.unwrap().last_log_id, None);
    assert!(!store.is_unused());
}

#[tokio::test]
async fn entries_vote_and_committed_position_survive_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    let address = |node: u64| NodeAddress { peer: format!("peer{node}:1"), client: format!("client{node}:2") };
    let nodes = [1, 2].map(|node| (node, address(node)));
    let membership = Membership::new(vec![[1, 2].into()], std::collections::BTreeMap::from(nodes)).unwrap();
    let written = [
        vec![Entry { log_id: log_id_of(0, 0, 0), payload: EntryPayload::Membership(membership) }],
        vec![Entry { log_id: log_id_of(2, 1, 1), payload: EntryPayload::Blank }],
        entries(2, 2..10),
    ]
    .concat();
    store.save_vote(&vote(2, 1, true)).await.unwrap();
    append(&mut store, written.clone()).await;
    store.save_committed(Some(log_id_of(2, 1, 7))).await.unwrap();
    drop(store);

    let mut store = open(directory.path());
    assert_eq!(store.read_vote().await.unwrap(), Some(vote(2, 1, true)));
    assert_eq!(store.read_committed().await.unwrap(), Some(log_id_of(2, 1, 7)));
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), written);
    let state = store.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (None, Some(log_id_of(2, 1, 9))));
}

#[tokio::test]
async fn a_new_store_is_empty() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    assert_eq!(store.read_vote().await.unwrap(), None);
    assert_eq!(store.read_committed().await.unwrap(), None);
    assert_eq!(store.get_log_state().await.unwrap(), Default::default());
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), Vec::new());
}

#[tokio::test]
async fn truncation_and_purge_survive_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    append(&mut store, entries(1, 0..10)).await;
    store.truncate_after(Some(log_id_of(1, 1, 6))).await.unwrap();
    store.purge(log_id_of(1, 1, 2)).await.unwrap();
    for _ in 0..2 {
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, Some(log_id_of(1, 1, 2)));
        assert_eq!(state.last_log_id, Some(log_id_of(1, 1, 6)));
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), entries(1, 3..7));
        drop(store);
        store = open(directory.path());
    }
    append(&mut store, entries(3, 7..9)).await;
    store.truncate_after(Some(log_id_of(1, 1, 2))).await.unwrap();
    for _ in 0..2 {
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_log_id, Some(log_id_of(1, 1, 2)), "an empty log should end at the purged position");
        assert_eq!(store.try_get_log_entries(..).await.unwrap(), Vec::new());
        drop(store);
        store = open(directory.path());
    }
}

#[tokio::test]
async fn a_log_continues_after_an_installed_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open(directory.path());
    append(&mut store, entries(1, 0..10)).await;
    store.purge(log_id_of(4, 2, 100)).await.unwrap();
    append(&mut store, entries(4, 101..103)).await;
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), entries(4, 101..103));
    drop(store);
    let mut store = open(directory.path());
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), entries(4, 101..103));
    assert_eq!(store.get_log_state().await.unwrap().last_purged_log_id, Some(log_id_of(4, 2, 100)));
}

#[tokio::test]
async fn new_entries_are_encoded_only_once() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut leader, mut follower] = directories.each_ref().map(|directory| open(directory.path()));
    append(&mut leader, entries(1, 0..5)).await;
    let mut reader = leader.get_log_reader().await;
    let sent: Vec<_> = reader.limited_get_log_entries(0, 5).await.unwrap().iter().map(encode_entry).collect();
    append(&mut follower, sent.iter().map(|bytes| decode_entry(bytes.clone()).unwrap()).collect()).await;
    let read: [Vec<Entry>; 2] = [
        reader.entries_stream(0..5).await.try_collect().await.unwrap(),
        follower.try_get_log_entries(..).await.unwrap(),
    ];
    for read in read {
        assert_eq!(read, entries(1, 0..5));
        let is_shared = |(entry, sent): (&Entry, &Bytes)| encode_entry(entry).as_ptr() == sent.as_ptr();
        assert!(read.iter().zip(&sent).all(is_shared), "entries should share the buffers that were sent");
    }
}

#[test]
fn a_proposal_is_reencoded_for_another_log_id() {
    let read = decode_entry(encode_entry(&entries(1, 0..1)[0])).unwrap();
    let moved = Entry { log_id: log_id_of(2, 1, 0), ..read };
    assert_eq!(decode_entry(encode_entry(&moved)).unwrap(), moved);
}

#[tokio::test]
async fn entries_outside_the_tail_are_read_from_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let mut store = open_without_tail(directory.path());
    append(&mut store, entries(1, 0..50)).await;
    let flushed = append_queued(&mut store, entries(2, 50..60)).await;
    let expected = [entries(1, 0..50), entries(2, 50..60)].concat();
    assert_eq!(store.try_get_log_entries(0..60).await.unwrap(), expected);
    assert_eq!(store.try_get_log_entries(48..=52).await.unwrap(), expected[48..53]);
    flushed.await.unwrap().unwrap();
    assert_eq!(store.try_get_log_entries(0..60).await.unwrap(), expected);
}

#[tokio::test]
async fn an_append_request_is_bounded_in_bytes() {
    for open in [open, open_without_tail] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        let large = |range: Range<u64>| range.map(|index| entry(1, index, REPLICATE_BYTES_MAX / 4)).collect::<Vec<_>>();
        append(&mut store, large(0..10)).await;
        append(&mut store, vec![entry(1, 10, 3 * REPLICATE_BYTES_MAX)]).await;
        let count = store.limited_get_log_entries(2, 11).await.unwrap().len();
        assert!((3..=4).contains(&count), "{count} entries");
        assert_eq!(store.limited_get_log_entries(10, 11).await.unwrap().len(), 1, "expected one oversized entry");
        assert_eq!(store.try_get_log_entries(0..11).await.unwrap().len(), 11, "a full read has no size limit");
        let streamed: Vec<Entry> = store.stream(0..11).try_collect().await.unwrap();
        assert_eq!(streamed, [large(0..10), vec![entry(1, 10, 3 * REPLICATE_BYTES_MAX)]].concat());
    }
}

#[tokio::test]
async fn an_append_request_does_not_skip_purged_entries() {
    for open in [open, open_without_tail] {
        let directory = tempfile::tempdir().unwrap();
        let mut store = open(directory.path());
        append(&mut store, entries(1, 0..10)).await;
        store.purge(log_id_of(1, 1, 4)).await.unwrap();
        assert_eq!(store.limited_get_log_entries(4, 10).await.unwrap(), Vec::new());
        assert_eq!(store.limited_get_log_entries(5, 10).await.unwrap(), entries(1, 5..10));
    }
}

#[tokio::test]
async fn groups_on_one_log_are_independent() {
    let directory = tempfile::tempdir().unwrap();
    let log = open_log(directory.path(), 1 << 20);
    let mut one = LogStore::open(log.clone(), 1).unwrap();
    let mut two = LogStore::open(log.clone(), 2).unwrap();
    append(&mut one, entries(1, 0..10)).await;
    append(&mut two, entries(7, 0..3)).await;
    one.save_vote(&vote(1, 1, true)).await.unwrap();
    two.save_vote(&vote(7, 3, false)).await.unwrap();
    one.purge(log_id_of(1, 1, 4)).await.unwrap();
    drop((one, two, log));

    let log = open_log(directory.path(), 1 << 20);
    let mut one = LogStore::open(log.clone(), 1).unwrap();
    let mut two = LogStore::open(log, 2).unwrap();
    assert_eq!(one.try_get_log_entries(..).await.unwrap(), entries(1, 5..10));
    assert_eq!(two.try_get_log_entries(..).await.unwrap(), entries(7, 0..3));
    assert_eq!(one.read_vote().await.unwrap(), Some(vote(1, 1, true)));
    assert_eq!(two.read_vote().await.unwrap(), Some(vote(7, 3, false)));
}

#[tokio::test]
async fn every_write_fails_after_a_log_failure() {
    let directory = tempfile::tempdir().unwrap();
    let options = LogOptions { file_bytes: 16 * 1024, ..LogOptions::default() };
    let mut store = LogStore::open(Log::open(directory.path(), options).unwrap(), 1).unwrap();
    append(&mut store, entries(1, 0..1)).await;
    // Removing the directory makes the creation of the next log file fail.
    std::fs::remove_dir_all(directory.path()).unwrap();
    let mut index = 1;
    while append_queued(&mut store, vec![entry(1, index, 20_000)]).await.await.unwrap().is_ok() {
        index += 1;
    }
    assert!(store.save_vote(&vote(2, 1, false)).await.is_err());
    assert_eq!(store.read_vote().await.unwrap(), None, "an unsaved vote must not be returned");
    assert!(store.append(entries(1, index + 1..index + 2), IOFlushed::noop()).await.is_err());
    assert!(store.truncate_after(None).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_vote_survives_the_loss_of_the_log_and_the_highest_copy_wins() {
    let root = tempfile::tempdir().unwrap();
    let open_at = |log: &str| {
        let options = LogOptions { votes_directory: Some(root.path().join("votes")), ..LogOptions::default() };
        let log = Log::open(&root.path().join(log), options).unwrap();
        LogStore::open(log.clone(), 1).map(|store| (store, log))
    };
    let (mut store, log) = open_at("log").unwrap();
    assert_eq!(store.read_vote().await.unwrap(), None);
    store.save_vote(&vote(3, 1, true)).await.unwrap();
    drop((store, log));
    // Simulate the loss of the log by opening an empty one.
    let (mut store, log) = open_at("another").unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(vote(3, 1, true)));
    store.save_vote(&vote(4, 2, false)).await.unwrap();
    drop((store, log));
    // The Raft vote is stored both in the log and in separate files. The original log's vote is now out of date, as if
    // the node had crashed before writing the new vote to the log.
    let (mut store, log) = open_at("log").unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(vote(4, 2, false)));
    drop((store, log));
    // If the separate vote files are missing, they are recreated from the vote in the log.
    std::fs::remove_dir_all(root.path().join("votes")).unwrap();
    let (mut store, log) = open_at("log").unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(vote(4, 2, false)));
    assert_eq!(log.vote_copies(1).unwrap().unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_group_restarts_with_its_vote() {
    let root = tempfile::tempdir().unwrap();
    let options = LogOptions { votes_directory: Some(root.path().join("votes")), ..LogOptions::default() };
    let log = Log::open(&root.path().join("log"), options).unwrap();
    let mut store = LogStore::open(log.clone(), 2).unwrap();
    store.save_vote(&vote(3, 1, true)).await.unwrap();
    append(&mut store, entries(3, 0..10)).await;
    store.save_committed(Some(log_id_of(3, 1, 9))).await.unwrap();
    store.purge(log_id_of(3, 1, 4)).await.unwrap();
    let (written, erased) = tokio::sync::oneshot::channel();
    log.erase(2, Box::new(|result| written.send(result).unwrap())).unwrap();
    erased.await.unwrap().unwrap();

    let mut store = LogStore::open(log, 2).unwrap();
    assert_eq!(store.read_vote().await.unwrap(), Some(vote(3, 1, true)));
    assert_eq!(store.read_committed().await.unwrap(), None);
    assert_eq!(store.get_log_state().await.unwrap().last_log_id, None);
    append(&mut store, entries(4, 0..2)).await;
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), entries(4, 0..2));
}

#[tokio::test]
async fn releasing_the_cache_frees_its_memory_and_keeps_entries_readable() {
    let directory = tempfile::tempdir().unwrap();
    let log = open_log(directory.path(), 1 << 20);
    let mut store = LogStore::open(log.clone(), 1).unwrap();
    append(&mut store, entries(1, 0..10)).await;
    assert!(log.cache_budget().bytes() > 0);
    store.release_cache();
    assert_eq!(log.cache_budget().bytes(), 0);
    append(&mut store, entries(1, 10..12)).await;
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), entries(1, 0..12));
}
