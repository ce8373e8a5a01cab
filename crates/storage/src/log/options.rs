//! How the log uses disk and memory.

use std::path::{Path, PathBuf};

use prometheus::Registry;
use raft_engine::{Config, ReadableSize, RecoveryMode};

use super::LogError;
use crate::damage::DamageSignal;

const MIB: u64 = 1024 * 1024;
/// On a disk that does not take so many log files they are smaller.
const FILES_PER_DISK: u64 = 256;
/// No smaller than this: a new file costs a sync.
const FILE_BYTES_MIN: u64 = 8 * MIB;

/// How the log of a node uses disk and memory. All sizes in bytes.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// A log file is closed, and a new one begun, when it has grown to this.
    pub file_bytes: u64,
    /// Files are recycled or deleted only while the log is larger than this.
    pub purge_threshold_bytes: u64,
    /// At most about this much goes into one write and fsync. A single append may be larger.
    pub batch_bytes_max: usize,
    /// Appends wait while this much is queued for the disk.
    pub queue_bytes_max: usize,
    /// How much of the recent log each group's reader may keep decoded in memory; all together three times as much.
    pub tail_bytes_max: usize,
    /// Where the votes are kept besides in the log: outside of its directory. None: nowhere.
    pub votes_directory: Option<PathBuf>,
    /// A file outside the log directory that records which log the node uses and how far it was acknowledged. Without
    /// it, an older or foreign log is not detected.
    pub witness_file: Option<PathBuf>,
    /// Told of damage that a read meets.
    pub damage: DamageSignal,
    /// Where the metrics are registered.
    pub registry: Registry,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            // Large enough that a rotation (an fsync of file and directory) is rare, small enough that the
            // space behind a snapshot comes back soon, and that the last file is checked quickly on start.
            file_bytes: 64 * MIB,
            // Four files: with the recycled ones the log then stays below half a GiB.
            purge_threshold_bytes: 256 * MIB,
            // A few milliseconds of a slow disk. raft-engine keeps a write buffer up to this size.
            batch_bytes_max: 8 * MIB as usize,
            // About what a slow disk writes in half a second.
            queue_bytes_max: 64 * MIB as usize,
            // Several times what is under way. A follower that is further behind is sent what the system has cached of the files.
            tail_bytes_max: 12 * MIB as usize,
            votes_directory: None,
            witness_file: None,
            damage: DamageSignal::default(),
            registry: Registry::new(),
        }
    }
}

impl LogOptions {
    /// With files that suit the disk: what the log keeps to be written over, some eight files, is little of it.
    pub fn on_disk(self, disk_bytes: u64) -> Self {
        let LogOptions { file_bytes, purge_threshold_bytes, .. } = self;
        let fitting = (disk_bytes / FILES_PER_DISK).clamp(FILE_BYTES_MIN.min(file_bytes), file_bytes);
        Self { file_bytes: fitting, purge_threshold_bytes: purge_threshold_bytes / file_bytes * fitting, ..self }
    }

    pub(super) fn engine_config(&self, directory: &Path) -> Result<Config, LogError> {
        if self.purge_threshold_bytes < self.file_bytes {
            return Err(LogError::Options("purge_threshold_bytes is smaller than file_bytes".to_owned()));
        }
        if self.batch_bytes_max == 0 || self.queue_bytes_max == 0 {
            return Err(LogError::Options("batch_bytes_max and queue_bytes_max must be above 0".to_owned()));
        }
        let dir = directory.to_str().ok_or_else(|| LogError::open(directory, "the path is not UTF-8"))?.to_owned();
        Ok(Config {
            dir,
            // A crash may tear the last write, whose callers were never answered. Everything else is
            // corruption and refused; `tail` tells the two apart before raft-engine cuts the end off.
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            recovery_threads: 2,
            // Off. Bodies are often compressed already, entries live for seconds, and on a small node the
            // processor is scarcer than the sequential bandwidth of the disk.
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(self.file_bytes),
            purge_threshold: ReadableSize(self.purge_threshold_bytes),
            // A file that is written over keeps its blocks, so that fdatasync need not commit metadata.
            enable_log_recycle: true,
            ..Config::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_takes_smaller_files_on_a_small_disk() {
        let files = |disk_bytes| {
            let options = LogOptions::default().on_disk(disk_bytes);
            (options.file_bytes / MIB, options.purge_threshold_bytes / MIB)
        };
        assert_eq!(files(1024 * 1024 * MIB), (64, 256));
        assert_eq!(files(8 * 1024 * MIB), (32, 128));
        assert_eq!(files(MIB), (8, 32));
    }
}
