//! Helpers for the state store tests.

use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_storage::snapshot::{Snapshot, SnapshotError, SnapshotReceiver};
use dwell_storage::state::{CompactionPlan, StateError, StateOptions, StateResources, StateStore};

/// Returns the storage resources that all tests in this process share. In production, all Raft groups on a node share
/// them in the same way.
pub fn resources() -> &'static StateResources {
    static RESOURCES: OnceLock<StateResources> = OnceLock::new();
    RESOURCES.get_or_init(|| StateResources::new(StateOptions::default()).unwrap())
}

pub fn open(directory: &Path) -> StateStore {
    StateStore::open(directory, resources()).unwrap()
}

/// Reclaims space with `room_bytes` for compactions, as a node that is low on disk space does, until `is_done`.
pub fn reclaim_until(store: &StateStore, room_bytes: u64, is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    store.reader().flush_deletions().unwrap();
    while !is_done() {
        assert!(Instant::now() < deadline, "the space was not reclaimed");
        CompactionPlan::measure(resources(), &[store.reader()]).unwrap().apply(room_bytes, true).unwrap();
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Transfers a snapshot in chunks. The `tamper` callback may modify each chunk in transit.
pub fn ship(
    snapshot: &Snapshot,
    root: &Path,
    mut tamper: impl FnMut(&str, u64, &mut Vec<u8>),
) -> Result<Snapshot, SnapshotError> {
    const CHUNK_BYTES: usize = 7001;
    let mut receiver = SnapshotReceiver::new(root, snapshot.manifest_bytes())?;
    for file in snapshot.files() {
        let mut offset = 0;
        while offset < file.length {
            let mut chunk = snapshot.read(file, offset, CHUNK_BYTES)?.to_vec();
            let length = chunk.len() as u64;
            tamper(&file.name, offset, &mut chunk);
            receiver.write(&file.name, offset, &chunk)?;
            offset += length;
        }
    }
    receiver.finish()
}

pub fn export(store: &StateStore) -> Result<Vec<Bytes>, StateError> {
    let mut chunks = Vec::new();
    store.reader().export::<StateError>(drop, |chunk| {
        chunks.push(chunk);
        Ok(())
    })?;
    Ok(chunks)
}

/// Generates incompressible bytes, so that sizes on disk are predictable.
pub fn incompressible(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..length).map(|_| next()).collect()
}
