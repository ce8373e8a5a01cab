//! Keeps snapshots from filling the disk. A node cannot run without writing its log, but a snapshot can wait.

use std::path::Path;

use super::error::SnapshotError;

/// Space left for the log, which grows 2 MiB at a time, and for the small files of a checkpoint.
pub(super) const RESERVE_BYTES: u64 = 8 << 20;

/// Fails unless the file system of `directory` has `needed` bytes free.
pub(super) fn check(directory: &Path, needed: u64) -> Result<(), SnapshotError> {
    // Without statistics, the writes themselves report a full disk.
    let Some(disk) = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0) else { return Ok(()) };
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    if free < needed { Err(SnapshotError::NoSpace { needed, free }) } else { Ok(()) }
}
