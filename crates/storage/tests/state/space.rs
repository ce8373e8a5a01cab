//! Tests that disk space is reclaimed after rows are deleted.

use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_machine::{RowKey, Store, StoreRead, Table, Value};
use dwell_storage::data_directory::{DataDirectory, Space};

use crate::support::open;

const MESSAGES: u64 = 300;
const KEPT: u64 = 10;
const BODY_BYTES: usize = 64 << 10;
/// The maximum time to wait for background file deletion.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Generates an incompressible message body.
fn body(message: u64) -> Vec<u8> {
    let mut state = message + 1;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 56) as u8
    };
    (0..BODY_BYTES).map(next).collect()
}

/// Polls the disk usage until `condition` holds. Polling is needed because files are deleted in the background.
fn wait_for(directory: &DataDirectory, condition: impl Fn(&Space) -> bool) -> Space {
    let until = Instant::now() + TIMEOUT;
    loop {
        let space = directory.space();
        if condition(&space) {
            return space;
        }
        assert!(Instant::now() < until, "{space:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn disk_space_is_reclaimed_after_compaction_and_the_next_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let directory = DataDirectory::new(root.path());
    let mut store = open(&directory.groups().join("1"));
    // Flush the retained messages to separate files, because a file is deleted only when it has no live data.
    for messages in [0..KEPT, KEPT..MESSAGES] {
        for message in messages {
            store.put(Table::Messages, &message.to_be_bytes(), Bytes::from(body(message)));
            store.commit(&message.to_be_bytes()).unwrap();
        }
        drop(store.snapshot_builder().build().unwrap());
    }
    let full = directory.space().state_bytes;
    assert!(full >= MESSAGES * BODY_BYTES as u64 && store.current_snapshot().unwrap().stale_bytes() == 0);

    (KEPT..MESSAGES).for_each(|message| store.delete(Table::Messages, &message.to_be_bytes()));
    store.commit(b"deleted").unwrap();
    store.reader().compact().unwrap();
    let Space { snapshot_bytes, .. } = wait_for(&directory, |space| space.state_bytes < full / 2);
    assert!(snapshot_bytes > full / 2, "the snapshot retains only {snapshot_bytes} of {full} bytes");
    assert!(store.current_snapshot().unwrap().stale_bytes() > full / 2);
    drop(store.snapshot_builder().build().unwrap());
    wait_for(&directory, |space| space.state_bytes + space.snapshot_bytes < full / 2);

    let left = store.scan(Table::Messages, &[], &[0xff; 9], usize::MAX).unwrap();
    let expected =
        (0..KEPT).map(|message| (RowKey::from(&message.to_be_bytes()[..]), Value::from(Bytes::from(body(message)))));
    assert_eq!(left, expected.collect::<Vec<_>>());
}
