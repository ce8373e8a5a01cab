//! Prevents snapshots from filling the disk. A snapshot can be postponed, but a node cannot run without space for its
//! Raft log.

use std::path::Path;

use super::error::SnapshotError;

/// The disk space reserved for the small files in a RocksDB checkpoint and for the Raft log, which grows in 2 MiB
/// steps.
pub(crate) const RESERVE_BYTES: u64 = 8 << 20;

/// Returns an error if the file system that contains `directory` has fewer than `needed` bytes free.
pub(crate) fn check(directory: &Path, needed: u64) -> Result<(), SnapshotError> {
    // Skip the check if file system statistics are unavailable. Later writes will fail if the disk is full.
    let Some(disk) = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free < needed { Err(SnapshotError::NoSpace { needed, free }) } else { Ok(()) }
}
