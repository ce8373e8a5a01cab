//! Disk and memory options for the Raft log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use prometheus::Registry;
use raft_engine::{Config, ReadableSize, RecoveryMode};

use super::error::LogError;
use crate::corruption::CorruptionSignal;

const MIB: u64 = 1024 * 1024;
/// The minimum number of log files that should fit on the disk. On a small disk, the files are made smaller so that
/// this many fit.
const FILES_PER_DISK: u64 = 256;
/// The minimum log file size on small disks. Smaller files would be inefficient, because each new file needs a sync.
const FILE_BYTES_MIN: u64 = 8 * MIB;

/// Disk and memory options for a node's Raft log. All sizes are in bytes.
#[derive(Debug, Clone)]
pub struct LogOptions {
    /// The size at which a log file is rotated.
    pub file_bytes: u64,
    /// The total log size above which old files are recycled or deleted.
    pub purge_threshold_bytes: u64,
    /// The approximate maximum size of a batch. Each batch is stored with one write and one fsync. A single large
    /// append may exceed this limit.
    pub batch_bytes_max: usize,
    /// The capacity of the write queue. Appends wait while the queue is full.
    pub queue_bytes_max: usize,
    /// The size limit of each group's cache of recent log entries. All caches together may use three times this size.
    pub tail_bytes_max: usize,
    /// How long the log may be idle before deferred writes are synced. If `None`, they are synced only with the next
    /// regular write.
    pub idle_sync_after: Option<Duration>,
    /// The directory for backup copies of the Raft votes. It must be outside the log directory. `None` disables the
    /// copies.
    pub votes_directory: Option<PathBuf>,
    /// The paths of two files that record the log's ID and last acknowledged write batch. They must be outside the log
    /// directory. If `None`, the node cannot detect that its log was replaced by an older copy or by another node's
    /// log.
    pub witness_files: Option<[PathBuf; 2]>,
    /// The path of a similar file outside the data volume, which reveals a rollback of the entire data directory.
    pub external_witness_file: Option<PathBuf>,
    /// The signal to notify when a read detects corruption.
    pub corruption: CorruptionSignal,
    /// The registry for the log's metrics.
    pub registry: Registry,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            // Rotating a file requires syncing both the file and its directory, and 64 MiB is large enough to make this
            // rare. It is also small enough that space is reclaimed soon after a snapshot and the last file can be
            // checked quickly at startup.
            file_bytes: 64 * MIB,
            // This threshold is the size of four log files. It keeps the log's total size, including recycled files,
            // below 512 MiB.
            purge_threshold_bytes: 256 * MIB,
            // Even a slow disk can write a batch of this size in a few milliseconds. This also bounds the write buffer
            // that raft-engine keeps allocated.
            batch_bytes_max: 8 * MIB as usize,
            // At this size, even a slow disk can drain the write queue in about half a second.
            queue_bytes_max: 64 * MIB as usize,
            // Size the cache to hold several times the amount of data in flight. If a follower needs older entries,
            // they are read from the log files through the OS page cache.
            tail_bytes_max: 12 * MIB as usize,
            idle_sync_after: None,
            votes_directory: None,
            witness_files: None,
            external_witness_file: None,
            corruption: CorruptionSignal::default(),
            registry: Registry::new(),
        }
    }
}

impl LogOptions {
    /// Reduces the log file size on small disks. About eight files are retained for reuse, and they should occupy only
    /// a small fraction of `disk_bytes`.
    pub fn on_disk(self, disk_bytes: u64) -> Self {
        let LogOptions { file_bytes, purge_threshold_bytes, .. } = self;
        let fitting = (disk_bytes / FILES_PER_DISK).clamp(FILE_BYTES_MIN.min(file_bytes), file_bytes);
        Self { file_bytes: fitting, purge_threshold_bytes: purge_threshold_bytes / file_bytes * fitting, ..self }
    }

    pub(super) fn engine_config(&self, directory: &Path) -> Result<Config, LogError> {
        if self.purge_threshold_bytes < self.file_bytes {
            return Err(LogError::Options(format!(
                "`purge_threshold_bytes` ({}) must be at least `file_bytes` ({})",
                self.purge_threshold_bytes, self.file_bytes
            )));
        }
        if self.batch_bytes_max == 0 || self.queue_bytes_max == 0 {
            return Err(LogError::Options("`batch_bytes_max` and `queue_bytes_max` must be greater than 0".to_owned()));
        }
        let dir = directory.to_str().ok_or_else(|| LogError::open(directory, "the path is not UTF-8"))?.to_owned();
        Ok(Config {
            dir,
            // A crash may tear the last write, which was never acknowledged. Any other invalid record is corruption.
            // The `torn_tail` module distinguishes these cases before raft-engine truncates the file.
            recovery_mode: RecoveryMode::TolerateTailCorruption,
            recovery_threads: 2,
            // Disable compression. Message bodies are often compressed already, log entries are kept for only a few
            // seconds, and small nodes are limited by CPU rather than sequential disk bandwidth.
            batch_compression_threshold: ReadableSize(0),
            target_file_size: ReadableSize(self.file_bytes),
            purge_threshold: ReadableSize(self.purge_threshold_bytes),
            // Reuse old log files. Their blocks are already allocated, so `fdatasync` does not have to write file
            // system metadata.
            enable_log_recycle: true,
            ..Config::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_uses_smaller_files_on_a_small_disk() {
        let files = |disk_bytes| {
            let options = LogOptions::default().on_disk(disk_bytes);
            (options.file_bytes / MIB, options.purge_threshold_bytes / MIB)
        };
        assert_eq!(files(1024 * 1024 * MIB), (64, 256));
        assert_eq!(files(8 * 1024 * MIB), (32, 128));
        assert_eq!(files(MIB), (8, 32));
    }
}
