//! Tests erasing and recreating groups.

use bytes::Bytes;
use dwell_storage::log::{Extent, GroupLogs, Log, LogOptions};

use crate::support::*;

fn erase(log: &Log, group: u64) {
    let (written, wait) = waiter();
    log.erase(group, written).unwrap();
    wait.recv().unwrap().unwrap();
}

#[test]
fn erasing_a_group_leaves_other_groups_intact() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    for group in [2, 3] {
        append(&log, group, entries(group, 1, 0..10));
        put(&log, group, "key", "value");
        truncate(&log, group, 8);
        log.purge(group, 4, Bytes::new()).unwrap();
    }
    erase(&log, 2);
    let crashed = copy(directory.path());
    for log in [log, open(crashed.path())] {
        assert_eq!((log.extent(2).unwrap(), get(&log, 2, "key")), (Extent::default(), None));
        assert_eq!(read_all(&log, 2), []);
        assert_eq!((read_all(&log, 3), get(&log, 3, "key")), (entries(3, 1, 5..8), Some("value".to_owned())));
    }
}

#[test]
fn an_erasure_affects_only_earlier_writes() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    append_queued(&log, 2, entries(2, 1, 0..10));
    log.purge(2, 6, Bytes::new()).unwrap();
    log.put_lazily(2, b"key", Bytes::from("old")).unwrap();
    log.erase(2, Box::new(|_| {})).unwrap();
    append_queued(&log, 2, entries(2, 2, 0..3));
    assert_eq!(read_all(&log, 2), entries(2, 2, 0..3));
    drop(log);
    let log = open(directory.path());
    assert_eq!((read_all(&log, 2), get(&log, 2, "key"), purged(&log, 2)), (entries(2, 2, 0..3), None, None));
}

#[test]
fn erased_data_does_not_reappear_when_old_files_are_rewritten() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = Log::open(directory.path(), small_files()).unwrap();
    let mut next = 0;
    for life in 1..=12 {
        // Vary both the first index and the number of entries each time the Raft group is recreated.
        let range = life % 3 * 2..10 + life % 4 * 3;
        erase(&log, 2);
        append(&log, 2, entries(2, life, range.clone()));
        put(&log, 2, &format!("life {life}"), "value");
        for _ in 0..life % 4 * 15 {
            append(&log, 1, vec![entry(1, 1, next, 16 * 1024)]);
            log.purge(1, next, Bytes::new()).unwrap();
            next += 1;
        }
        if life % 5 != 0 {
            drop(log);
            log = Log::open(directory.path(), small_files()).unwrap();
        }
        assert_eq!(read_all(&log, 2), entries(2, life, range), "life {life}");
        assert_eq!((1..=life).filter(|life| get(&log, 2, &format!("life {life}")).is_some()).count(), 1);
    }
}

#[test]
fn the_files_of_an_erased_group_are_released() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    (0..64).for_each(|index| append(&log, 2, vec![entry(2, 1, index, 32 * 1024)]));
    assert!(log.used_bytes() > log.idle_bytes());
    erase(&log, 2);
    drop(log);
    let log = Log::open(directory.path(), small_files()).unwrap();
    assert!(log.used_bytes() <= log.idle_bytes(), "{} bytes", log.used_bytes());
}

#[test]
fn vote_copies_survive_erase_until_forget_vote() {
    let root = tempfile::tempdir().unwrap();
    let options = LogOptions { votes_directory: Some(root.path().join("votes")), ..LogOptions::default() };
    let log = Log::open(&root.path().join("log"), options).unwrap();
    log.put_vote(2, b"vote", Bytes::from("given"), Box::new(|_| {})).unwrap();
    erase(&log, 2);
    assert_eq!(get(&log, 2, "vote"), None);
    assert_eq!(log.vote_copies(2).unwrap().unwrap(), ["given", "given"]);
    log.forget_vote(2).unwrap();
    erase(&log, 2);
    assert!(log.vote_copies(2).unwrap().unwrap().is_empty());
}
