//! Groups that leave a node, and come again.
#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod log_support;

use bytes::Bytes;
use dwell_storage::log::{Extent, Log, LogOptions};
use log_support::*;

fn erase(log: &Log, group: u64) {
    let (written, wait) = waiter();
    log.erase(group, written).unwrap();
    wait.recv().unwrap().unwrap();
}

#[test]
fn an_erased_group_has_nothing_and_the_others_keep_theirs() {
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
fn what_was_queued_before_an_erasure_goes_and_what_is_queued_behind_it_stays() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    append_queued(&log, 2, entries(2, 1, 0..10));
    log.purge(2, 6, Bytes::new()).unwrap();
    log.put_lazily(2, b"key", Bytes::from("old")).unwrap();
    log.erase(2, |_| {}).unwrap();
    append_queued(&log, 2, entries(2, 2, 0..3));
    assert_eq!(read_all(&log, 2), entries(2, 2, 0..3));
    drop(log);
    let log = open(directory.path());
    assert_eq!((read_all(&log, 2), get(&log, 2, "key"), purged(&log, 2)), (entries(2, 2, 0..3), None, None));
}

#[test]
fn nothing_of_an_erased_group_comes_back_while_old_files_are_copied_and_given_up() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = Log::open(directory.path(), small_files()).unwrap();
    let mut next = 0;
    for life in 1..=12 {
        // Longer and shorter than the life before, and beginning before and behind it.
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
fn the_files_of_an_erased_group_are_given_back() {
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
fn the_kept_vote_outlives_an_erasure_until_it_is_forgotten() {
    let root = tempfile::tempdir().unwrap();
    let options = LogOptions { votes_directory: Some(root.path().join("votes")), ..LogOptions::default() };
    let log = Log::open(&root.path().join("log"), options).unwrap();
    log.put_vote(2, b"vote", Bytes::from("given"), |_| {}).unwrap();
    erase(&log, 2);
    assert_eq!(get(&log, 2, "vote"), None);
    assert_eq!(log.kept_votes(2).unwrap().unwrap(), ["given", "given"]);
    log.forget_vote(2).unwrap();
    erase(&log, 2);
    assert!(log.kept_votes(2).unwrap().unwrap().is_empty());
}
