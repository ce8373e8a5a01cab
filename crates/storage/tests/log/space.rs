//! Tests that the disk space used by obsolete log files is reclaimed.

use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_storage::log::{GroupLogs, Log};

use crate::support::*;

/// The maximum time to wait for background cleanup.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn an_idle_log_frees_purged_files_despite_an_old_vote() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path(), small_files()).unwrap();
    put(&log, 1, "vote", "for 2");
    // Sixteen entries fill one file.
    for index in 0..480 {
        append(&log, 1, vec![entry(1, 1, index, 4096)]);
    }
    let full = log.used_bytes();
    // Purge only half of the entries. If too few remained in the old files, raft-engine would rewrite those files.
    log.purge(1, 239, Bytes::from_static(b"note")).unwrap();
    log.clean(1).unwrap();
    let until = Instant::now() + TIMEOUT;
    while log.used_bytes() > full * 2 / 3 {
        assert!(Instant::now() < until, "{} of {full} bytes are still held", log.used_bytes());
        std::thread::sleep(Duration::from_millis(5));
    }
    drop(log);

    let log = Log::open(directory.path(), small_files()).unwrap();
    assert_eq!(get(&log, 1, "vote").as_deref(), Some("for 2"));
    assert_eq!((purged(&log, 1), last(&log, 1), read_all(&log, 1).len()), (Some(239), Some(479), 240));
}
