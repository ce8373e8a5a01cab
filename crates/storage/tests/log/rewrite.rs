//! Tests that purged entries leave the log's files.

use bytes::Bytes;
use dwell_storage::log::{GroupLogs, Log, LogError};
use dwell_test_support::stores::files_containing;

use crate::support::*;

#[test]
fn a_rewrite_removes_purged_entries_from_every_file_and_keeps_the_rest() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    put(&log, 3, "vote", "for 2");
    append(&log, 2, entries(2, 1, 0..40));
    append(&log, 3, entries(3, 1, 0..3));
    (0..40).for_each(|index| append(&log, 1, vec![entry(1, 1, index, 4096)]));
    // The first round recycles files, and moves the entries that the second one purges into a `.rewrite` file.
    for group in [1, 2] {
        let holders = || files_containing(directory.path(), format!("group {group} term 1").as_bytes());
        assert!(!holders().is_empty());
        let sealed = log.seal().unwrap();
        append(&log, group, entries(group, 2, 40..42));
        log.purge(group, 39, Bytes::new()).unwrap();
        log.rewrite(sealed).unwrap();
        assert!(holders().is_empty(), "{:?}", holders());

        let crashed = copy(directory.path());
        let reopened = Log::open(crashed.path(), small_files()).unwrap();
        assert_eq!(get(&reopened, 3, "vote").as_deref(), Some("for 2"));
        assert_eq!((read_all(&reopened, group).len(), read_all(&reopened, 3).len()), (2, 3));
    }
}

#[test]
fn a_corrupt_entry_fails_the_rewrite_but_not_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path());
    append(&log, 2, entries(2, 1, 0..3));
    let sealed = log.seal().unwrap();
    let file = files(directory.path()).remove(0);
    flip(&file, position(&file, b"group 2 term 1 index 1").unwrap());
    assert!(matches!(log.rewrite(sealed), Err(LogError::NotRewritten(_))));

    append(&log, 2, entries(2, 1, 3..5));
    log.purge(2, 2, Bytes::new()).unwrap();
    log.rewrite(sealed).unwrap();
    assert_eq!(read_all(&log, 2), entries(2, 1, 3..5));
}
