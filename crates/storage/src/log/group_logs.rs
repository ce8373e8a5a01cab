//! The interface to the Raft logs of a node.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::cache_budget::CacheBudget;
use super::entry::LogEntry;
use super::error::LogError;
use crate::corruption::CorruptionSignal;

/// The index bounds of a Raft group's log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extent {
    /// The last purged index, with the metadata passed to [`GroupLogs::purge`].
    pub purged: Option<(u64, Bytes)>,
    /// The index of the last entry, or `None` if the log is empty.
    pub last: Option<u64>,
}

/// A callback invoked once, when a change is durable or has failed permanently. It must not block.
pub type Written = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// The Raft logs of a node's groups. [`Log`](super::Log) stores them on disk; the simulation has its own
/// implementation.
pub trait GroupLogs: Send + Sync + 'static {
    /// Returns the memory budget for caching decoded entries. Every call returns the same instance.
    fn cache_budget(&self) -> Arc<CacheBudget>;

    /// Waits until the log stops accepting writes, and returns the error. This can happen without a write, while old
    /// files are cleaned up. The log stays failed until it is opened again.
    fn failed(&self) -> BoxFuture<'_, LogError>;

    /// Returns the total size of the log files that are in use, across all groups, in bytes.
    fn used_bytes(&self) -> u64;

    /// Returns the disk space that even an empty log may occupy, in bytes. Old files are released only when the log
    /// exceeds this size.
    fn idle_bytes(&self) -> u64;

    /// Returns the disk space that cleaning up old files may still need, in bytes. It can copy all entries before it
    /// deletes any file, so this is the size of the log beyond [`Self::idle_bytes`].
    fn cleanup_bytes(&self) -> u64;

    /// Returns the IDs of the Raft groups that have any data on disk, in no particular order.
    fn groups(&self) -> Vec<u64>;

    /// Returns the index bounds of a Raft group's log.
    fn extent(&self, group: u64) -> Result<Extent, LogError>;

    /// Appends entries. They are readable as soon as this call completes, and `written` is called once they are
    /// durable.
    ///
    /// The entries must be consecutive and leave no gap after the last entry or purged index. Appending at an existing
    /// index replaces that entry and all later ones. If this returns an error, `written` is not called.
    ///
    /// Applies backpressure while [`LogOptions::queue_bytes_max`](super::LogOptions::queue_bytes_max) bytes are queued.
    /// If the future is dropped while it waits, nothing is appended.
    fn append(&self, group: u64, entries: Vec<LogEntry>, written: Written) -> BoxFuture<'_, Result<(), LogError>>;

    /// Removes all entries at or after `index`.
    ///
    /// The truncation is visible to readers immediately, and `written` is called once it is durable. If this method
    /// returns an error, `written` is not called.
    fn truncate(&self, group: u64, index: u64, written: Written) -> Result<(), LogError>;

    /// Removes all entries up to and including `index`, and stores `metadata` with the index.
    ///
    /// `index` may be past the last entry, in which case the log continues at `index + 1`. Purging an already purged
    /// index does nothing.
    ///
    /// The purge is visible to readers immediately. It becomes durable with the next synced write or through
    /// [`Self::clean`]. If the node crashes before then, the entries reappear.
    fn purge(&self, group: u64, index: u64, metadata: Bytes) -> Result<(), LogError>;

    /// Starts a background cleanup that persists pending purges and releases log files that are no longer needed. Some
    /// files may be kept, up to a total size of [`Self::idle_bytes`].
    fn clean(&self, group: u64) -> Result<(), LogError>;

    /// Starts a new file, and returns a number that identifies all earlier ones for [`Self::rewrite`]. Blocks. The
    /// default implementation is for logs without files.
    fn seal(&self) -> Result<u64, LogError> {
        Ok(0)
    }

    /// Replaces the [sealed](Self::seal) files with a copy of their remaining entries, so that those that have been
    /// purged are in no file. Blocks. The default implementation is for logs without files.
    fn rewrite(&self, _sealed: u64) -> Result<(), LogError> {
        Ok(())
    }

    /// Removes a group's entries, purged index and values. The group's log may then restart at any index.
    ///
    /// The removal is visible to readers immediately, and `written` is called once it is durable. If this method
    /// returns an error, `written` is not called.
    ///
    /// The separate backup copies of the group's Raft vote are kept, so that the node cannot vote twice in a term if it
    /// hosts the group again.
    fn erase(&self, group: u64, written: Written) -> Result<(), LogError>;

    /// Removes the backup copies of a group's Raft vote when the group is permanently deleted.
    ///
    /// The removal is asynchronous, but completes before any later write is acknowledged. Call this before
    /// [`Self::erase`], so that both operations have completed by the time the `erase` callback runs.
    fn forget_vote(&self, group: u64) -> Result<(), LogError>;

    /// Stores a value for a group under `key`.
    ///
    /// The value is readable immediately. `written` is called once the value and all earlier changes are durable. If
    /// this method returns an error, `written` is not called.
    fn put(&self, group: u64, key: &[u8], value: Bytes, written: Written) -> Result<(), LogError>;

    /// Stores the group's Raft vote like [`Self::put`]. Also writes backup copies to
    /// [`LogOptions::votes_directory`](super::LogOptions::votes_directory), so that the vote is preserved even if the
    /// log is lost.
    fn put_vote(&self, group: u64, key: &[u8], vote: Bytes, written: Written) -> Result<(), LogError>;

    /// Returns the intact backup copies of a group's Raft vote (at most two), or `None` if vote backups are disabled.
    fn vote_copies(&self, group: u64) -> Result<Option<Vec<Bytes>>, LogError>;

    /// Stores a value. Unlike [`Self::put`], this does not trigger an fsync. The value becomes durable with the next
    /// synced write, and may be lost in a crash before then.
    fn put_lazily(&self, group: u64, key: &[u8], value: Bytes) -> Result<(), LogError>;

    /// Returns the value stored for a group under `key`.
    fn get(&self, group: u64, key: &[u8]) -> Result<Option<Bytes>, LogError>;

    /// Reads the log entries whose indexes are in `range`.
    ///
    /// The returned entries are consecutive, but entries at either end of the range may be missing. Their total size is
    /// limited to `bytes_max`, except that the first entry is returned regardless of its size.
    ///
    /// The read sees the log at a single point in time. Entries that are not on disk yet are served from memory without
    /// waiting.
    fn read(&self, group: u64, range: Range<u64>, bytes_max: usize) -> BoxFuture<'_, Result<Vec<LogEntry>, LogError>>;

    /// Like [`Self::read`], but does not report corruption. Use this when the caller may be able to repair the corrupt
    /// entries.
    fn read_unreported(
        &self,
        group: u64,
        range: Range<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, LogError>> {
        self.read(group, range, bytes_max)
    }
    /// Returns the signal for reporting log corruption. The default implementation returns a signal with no listeners.
    fn corruption(&self) -> CorruptionSignal {
        CorruptionSignal::default()
    }
}
