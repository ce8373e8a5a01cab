//! An implementation of openraft's log storage on top of the node's shared log.
//!
//! It meets openraft's requirements as follows:
//!
//! - Writes are serialized, because votes and entries all go through the log's single queue.
//! - Appended entries are readable as soon as the call returns: they are in the entry cache, and the log keeps them in
//!   memory until they are on disk. The log's writer invokes the callback after the fsync.
//! - Each vote is also copied to separate files, so that it survives log corruption. If the copies differ, the highest
//!   vote is used.
//! - Votes and truncations are durable before the call returns. Otherwise, a crash could restore truncated entries that
//!   conflict with a snapshot installed after the truncation.
//! - The committed position and purges are written lazily, with the next fsync. Losing either in a crash is harmless.
//!   If the committed position is lost, the state machine replays fewer entries and catches up when it hears from the
//!   leader. If a purge is lost, the entries that reappear are already covered by a snapshot.

mod deferred;
mod entry_cache;
mod shared_cache;
pub mod status;

use std::cmp::Ordering;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use dwell_storage::corruption::CorruptPart;
use dwell_storage::log::{Extent, GroupLogs, LogEntry, LogError, Written};
use futures::{Stream, TryStreamExt, stream};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use self::deferred::defer_if_large;
pub(crate) use self::deferred::load_deferred;
use self::shared_cache::SharedCache;
use self::status::LogStatus;
use super::codec;
use crate::types::{Entry, GroupId, LogId, TypeConfig, Vote};

const KEY_VOTE: &[u8] = b"vote";
const KEY_COMMITTED: &[u8] = b"committed";
const KEY_STATUS: &[u8] = b"status";

/// The approximate size limit for the entries in one append request. It is large enough to saturate a fast network, and
/// small enough not to delay heartbeats on a slow one. A single entry may exceed it.
pub const REPLICATE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The maximum size of each disk read when a range of entries is streamed.
const CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The Raft log of one group. Clones share the same log.
#[derive(Clone)]
pub struct LogStore {
    log: Arc<dyn GroupLogs>,
    group: GroupId,
    shared: Arc<Mutex<Shared>>,
}

/// Frequently read log state, kept in memory in decoded form.
struct Shared {
    cache: Arc<SharedCache>,
    vote: Option<Vote>,
    committed: Option<LogId>,
    purged: Option<LogId>,
    /// The ID of the newest log entry, or `None` if there are no unpurged entries.
    last: Option<LogId>,
    /// Whether the log appears empty because [`LogStore::start_empty`] was called. While this is set, the old entries
    /// remain on disk and only votes are written.
    is_detached: bool,
    /// See [`LogStore::applied_index`].
    applied_index: u64,
}

impl LogStore {
    /// Opens the log of `group`.
    ///
    /// # Errors
    /// Fails if the stored data cannot be read or decoded.
    pub fn open(log: Arc<dyn GroupLogs>, group: GroupId) -> io::Result<Self> {
        let extent = log.extent(group)?;
        let purged = extent.purged.map(|(_, log_id)| codec::decode_log_id(log_id)).transpose()?;
        let last = extent.last.map(|index| read_last(&*log, group, index)).transpose()?;
        // `None` is stored as an empty value.
        let committed = log.get(group, KEY_COMMITTED)?.filter(|bytes| !bytes.is_empty());
        let shared = Shared {
            cache: SharedCache::new(log.cache_budget()),
            vote: open_vote(&*log, group)?,
            committed: committed.map(codec::decode_log_id).transpose()?,
            purged,
            last,
            is_detached: false,
            applied_index: 0,
        };
        Ok(Self { log, group, shared: Arc::new(Mutex::new(shared)) })
    }

    /// Returns the replica's stored [`LogStatus`], or `None` if the replica has no log.
    pub fn status(&self) -> io::Result<Option<LogStatus>> {
        let Some(stored) = self.log.get(self.group, KEY_STATUS)? else { return Ok(None) };
        let unknown = || io::Error::other(format!("group {}: unknown log status {stored:?}", self.group));
        LogStatus::decode(&stored).map(Some).ok_or_else(unknown)
    }

    pub(crate) fn vote(&self) -> Option<Vote> {
        self.shared.lock().vote
    }

    /// Returns whether the log has no entries, and its node has never taken part in a term.
    ///
    /// An empty log alone does not mean a new disk. The first leader of a cluster truncates the first entry of every other
    /// member, which may restart before it receives the replacement.
    pub fn is_unused(&self) -> bool {
        let shared = self.shared.lock();
        shared.last.or(shared.purged).is_none() && shared.vote.is_none_or(|vote| vote.leader_id.term == 0)
    }

    pub(crate) fn purged(&self) -> Option<LogId> {
        self.shared.lock().purged
    }

    /// Returns the last entry that the state machine has applied from this log since it was opened, or 0.
    ///
    /// With a backlog, this is more current than Raft's metrics, which advance by up to 1,024 entries at a time.
    pub(crate) fn applied_index(&self) -> u64 {
        self.shared.lock().applied_index
    }

    pub(super) fn record_applied(&self, index: u64) {
        self.shared.lock().applied_index = index;
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        let shared = self.shared.lock();
        shared.last.or(shared.purged)
    }

    /// Returns the ID of the applied entry at `index`, if the entry is still in the log. Performs one blocking disk
    /// read.
    ///
    /// If the entry is corrupt, returns `None` without reporting the corruption. A report would cause the whole log to
    /// be discarded, which is unnecessary because the scrubber can repair applied entries.
    pub(crate) fn applied_log_id(&self, index: u64) -> Option<LogId> {
        self.purged().filter(|purged| purged.index == index).or_else(|| {
            let mut entries =
                futures::executor::block_on(self.log.read_unreported(self.group, index..index + 1, 1)).ok()?;
            Some(codec::decode_entry(entries.pop()?.into_payload()).ok()?.log_id)
        })
    }

    /// Reads about `bytes_max` of the encoded entries after index `after`, up to the applied index `through`. Returns
    /// nothing if the log lacks the first of them. Like [`Self::applied_log_id`], it does not report corruption.
    pub(crate) async fn read_applied(&self, after: u64, through: u64, bytes_max: usize) -> io::Result<Vec<Bytes>> {
        // A log that a snapshot is about to replace can hold entries that were never committed.
        if after >= through || self.log.extent(self.group)?.last < Some(through) {
            return Ok(Vec::new());
        }
        let entries = self.log.read_unreported(self.group, after + 1..through + 1, bytes_max).await?;
        if entries.first().is_none_or(|first| first.index() != after + 1) {
            return Ok(Vec::new());
        }
        Ok(entries.into_iter().map(LogEntry::into_payload).collect())
    }

    /// Makes the log appear empty without modifying the disk. The stored vote remains visible.
    ///
    /// The entries stay on disk because they may hold the only remaining copy of confirmed messages. They become usable
    /// again if an operator restores the missing state store. They are erased only when a leader sends new entries or
    /// [`Self::mark_complete`] is called.
    pub(crate) fn start_empty(&self) {
        let mut shared = self.shared.lock();
        shared.committed = None;
        shared.purged = None;
        shared.last = None;
        shared.is_detached = true;
    }

    /// Durably marks the log as lacking acknowledged entries. Does not touch the entries that [`Self::start_empty`]
    /// left on disk.
    pub(crate) async fn mark_recovering(&self) -> io::Result<()> {
        // A peer's request can outlive the replica, and must not recreate its log.
        if matches!(self.status()?, None | Some(LogStatus::Removed)) {
            return Ok(());
        }
        let (written, wait) = waiter();
        self.log.put(self.group, KEY_STATUS, LogStatus::Recovering.encode(), written)?;
        wait.await
    }

    /// Durably marks the log as complete, meaning that no entries acknowledged by this replica have been lost.
    pub async fn mark_complete(&self) -> io::Result<()> {
        self.attach(LogStatus::Complete)?;
        let (written, wait) = waiter();
        self.log.put(self.group, KEY_STATUS, LogStatus::Complete.encode(), written)?;
        wait.await
    }

    /// Makes the committed position durable, so that the entries up to it are replayed after a crash.
    pub(crate) async fn sync_committed(&self) -> io::Result<()> {
        let (written, wait) = waiter();
        {
            let shared = self.shared.lock();
            let Some(committed) = shared.committed.filter(|_| !shared.is_detached) else { return Ok(()) };
            self.log.put(self.group, KEY_COMMITTED, codec::encode_log_id(&committed), written)?;
        }
        wait.await
    }

    /// Durably erases the group's log. The stored vote is erased too, unless `keeps_vote` is set.
    pub(crate) async fn remove(self, keeps_vote: bool) -> io::Result<()> {
        let (written, wait) = waiter();
        if keeps_vote {
            self.erase_entries()?;
            self.log.put(self.group, KEY_STATUS, LogStatus::Removed.encode(), written)?;
        } else {
            self.log.forget_vote(self.group)?;
            self.log.erase(self.group, written)?;
        }
        wait.await
    }

    /// Erases the old entries that [`LogStore::start_empty`] left on disk, and persists the in-memory log state. Writes
    /// are queued in order, so these changes become durable before any later write.
    fn attach(&self, status: LogStatus) -> io::Result<()> {
        let mut shared = self.shared.lock();
        if shared.is_detached {
            if self.log.get(self.group, KEY_STATUS)?.is_some() || self.log.extent(self.group)? != Extent::default() {
                self.erase_entries()?;
            }
            // For crash safety, the status must be written before any entry, because a log with no status counts as
            // missing. However, it must not be `Complete` until the purge position has been stored.
            let interim = if shared.purged.is_some() { LogStatus::Recovering } else { status };
            self.log.put_lazily(self.group, KEY_STATUS, interim.encode())?;
            if let Some(purged) = shared.purged {
                self.log.purge(self.group, purged.index, codec::encode_log_id(&purged))?;
            }
            shared.is_detached = false;
        }
        Ok(())
    }

    /// Queues a write that erases all of the group's log data except its vote.
    fn erase_entries(&self) -> Result<(), LogError> {
        let vote = self.log.get(self.group, KEY_VOTE)?;
        self.log.erase(self.group, Box::new(drop))?;
        vote.map_or(Ok(()), |vote| self.log.put_lazily(self.group, KEY_VOTE, vote))
    }

    /// Clears the entry cache. Subsequent reads are served from the underlying log.
    pub fn release_cache(&self) {
        self.shared.lock().cache.release();
    }

    /// Returns the first entries that exist in `range`, or nothing unless they are in the entry cache.
    pub(crate) fn cached(&self, range: Range<u64>) -> Vec<Entry> {
        let shared = self.shared.lock();
        let end = shared.last.map_or(0, |last| last.index + 1).min(range.end);
        if range.start >= end {
            return Vec::new();
        }
        shared.cache.get(range.start..end, REPLICATE_BYTES_MAX).unwrap_or_default()
    }

    /// Streams the entries that exist in `range`. They are read in chunks, because they may not all fit in memory.
    pub fn stream<R: RangeBounds<u64>>(&self, range: R) -> impl Stream<Item = io::Result<Entry>> + Send + use<R> {
        let range = index_range(&range);
        let chunks = stream::try_unfold((self.clone(), range), |(store, range)| async move {
            let entries = store.read(range.clone(), CHUNK_BYTES_MAX).await?;
            let Some(last) = entries.last().map(|entry| entry.log_id.index) else { return Ok(None) };
            Ok::<_, io::Error>(Some((stream::iter(entries.into_iter().map(Ok)), (store, last + 1..range.end))))
        });
        chunks.try_flatten()
    }

    /// Reads the entries that exist in `range`, from the entry cache or from disk.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let range = {
            let shared = self.shared.lock();
            let begin = shared.purged.map_or(0, |log_id| log_id.index + 1);
            let end = shared.last.map_or(begin, |log_id| log_id.index + 1);
            let range = range.start.max(begin)..range.end.min(end);
            if range.is_empty() {
                return Ok(Vec::new());
            }
            if let Some(entries) = shared.cache.get(range.clone(), bytes_max) {
                return Ok(entries);
            }
            range
        };
        let entries = self.log.read(self.group, range, bytes_max).await?;
        entries.into_iter().map(|entry| decode_stored(&*self.log, self.group, entry)).collect()
    }
}

/// Loads the Raft vote from the log and from its redundant copies, and returns the highest vote found.
///
/// Copies that are missing or outdated because of corruption or a crash are rewritten. This blocks on disk I/O, so call
/// the function only while opening the log.
fn open_vote(log: &dyn GroupLogs, group: GroupId) -> io::Result<Option<Vote>> {
    let in_log = log.get(group, KEY_VOTE)?.map(codec::decode_vote).transpose()?;
    let Some(copies) = log.vote_copies(group)? else { return Ok(in_log) };
    let kept: Vec<Vote> = copies.into_iter().map(codec::decode_vote).collect::<Result<_, _>>()?;
    let mut highest = in_log;
    for vote in &kept {
        highest = match highest.map(|highest| (highest, highest.partial_cmp(vote))) {
            None | Some((_, Some(Ordering::Less))) => Some(*vote),
            Some((highest, Some(_))) => Some(highest),
            // The Raft votes stored by one node are totally ordered, so two incomparable votes indicate invalid data.
            Some((highest, None)) => {
                let message = format!("group {group}: the votes {highest} and {vote} contradict each other");
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
        };
    }
    let Some(vote) = highest else { return Ok(None) };
    if kept != [vote, vote] {
        let (written, wait) = waiter();
        log.put_vote(group, KEY_VOTE, codec::encode_vote(&vote), written)?;
        futures::executor::block_on(wait)?;
    } else if in_log != highest {
        // Erasing the log also erases its copy of the Raft vote, so write the vote back. No immediate fsync is needed,
        // because the vote is already durable in two other files.
        log.put_lazily(group, KEY_VOTE, codec::encode_vote(&vote))?;
    }
    Ok(highest)
}

/// Returns the ID of the last log entry. This performs a blocking disk read, so call it only while opening the log.
fn read_last(log: &dyn GroupLogs, group: GroupId, index: u64) -> io::Result<LogId> {
    let entries = futures::executor::block_on(log.read(group, index..index + 1, 1))?;
    let entry = entries.into_iter().next().ok_or_else(|| {
        let message = format!("group {group}: the last entry, {index}, is missing");
        io::Error::new(io::ErrorKind::InvalidData, message)
    })?;
    Ok(decode_stored(log, group, entry)?.log_id)
}

/// Decodes a stored log entry. A checksum mismatch is reported as corruption.
fn decode_stored(log: &dyn GroupLogs, group: GroupId, entry: LogEntry) -> io::Result<Entry> {
    let decoded = codec::decode_entry(entry.into_payload());
    if let Err(error @ codec::CodecError::Checksum { .. }) = &decoded {
        log.corruption().report(CorruptPart::Log, format!("group {group}: {error}"));
    }
    Ok(decoded?)
}

/// Returns a write completion callback, and a future that resolves when the callback is invoked.
fn waiter() -> (Written, impl Future<Output = io::Result<()>> + Send) {
    let (sender, receiver) = oneshot::channel();
    let written = move |result| {
        // Ignore send errors, because the receiver may have been dropped.
        let _: Result<(), _> = sender.send(result);
    };
    let wait = async {
        match receiver.await {
            Ok(result) => Ok(result?),
            Err(_) => Err(io::Error::other("the log was closed")),
        }
    };
    (Box::new(written), wait)
}

fn index_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(index_range(&range), usize::MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.vote())
    }

    /// Reads the entries of an append request, or none if the entry at `start` has been purged.
    ///
    /// openraft can purge entries that an obsolete request stream has yet to read. The remaining entries would leave a
    /// gap after the request's previous log ID. An empty result becomes a heartbeat, after which the network ends the
    /// stream.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.read(start..end, REPLICATE_BYTES_MAX).await?;
        Ok(if entries.first().is_some_and(|first| first.log_id.index == start) { entries } else { Vec::new() })
    }

    /// Streams the entries that openraft is about to apply. Large proposals are left for the state machine to load.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.stream(range).map_ok(defer_if_large)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let shared = self.shared.lock();
        Ok(LogState { last_purged_log_id: shared.purged, last_log_id: shared.last.or(shared.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (written, wait) = waiter();
        self.log.put_vote(self.group, KEY_VOTE, codec::encode_vote(vote), written)?;
        wait.await?;
        self.shared.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let bytes = committed.as_ref().map(codec::encode_log_id).unwrap_or_default();
        let mut shared = self.shared.lock();
        if !shared.is_detached {
            self.log.put_lazily(self.group, KEY_COMMITTED, bytes)?;
        }
        shared.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let shared = entries.into_iter().map(|entry| {
            let index = entry.log_id.index;
            codec::share_encoding(entry).map(|(entry, encoded)| (entry, LogEntry::new(index, encoded)))
        });
        let (entries, encoded): (Vec<Entry>, Vec<LogEntry>) = shared.collect::<Result<_, _>>()?;
        let last = entries.last().map(|entry| entry.log_id);
        let written = |result: Result<(), LogError>| callback.io_completed(result.map_err(io::Error::from));
        self.attach(LogStatus::Recovering)?;
        self.log.append(self.group, encoded, Box::new(written)).await?;
        let mut shared = self.shared.lock();
        shared.cache.append(entries);
        shared.last = last.or(shared.last);
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        if self.shared.lock().is_detached {
            return Ok(());
        }
        let index = last_log_id.map_or(0, |log_id| log_id.index + 1);
        let (written, wait) = waiter();
        self.log.truncate(self.group, index, written)?;
        // After truncation, the log ends at `last_log_id`, unless it already ended earlier.
        {
            let mut shared = self.shared.lock();
            shared.cache.truncate(index);
            if shared.last.is_some_and(|last| last.index >= index) {
                shared.last =
                    last_log_id.filter(|log_id| Some(log_id.index) > shared.purged.map(|purged| purged.index));
            }
        }
        wait.await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let mut shared = self.shared.lock();
        if !shared.is_detached {
            self.log.purge(self.group, log_id.index, codec::encode_log_id(&log_id))?;
        }
        if shared.purged.is_some_and(|purged| log_id.index <= purged.index) {
            return Ok(());
        }
        shared.cache.purge(log_id.index);
        shared.purged = Some(log_id);
        shared.last = shared.last.filter(|last| last.index > log_id.index);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dwell_storage::log::{Log, LogOptions};

    use super::*;

    #[tokio::test]
    async fn a_log_that_appears_empty_is_still_marked_as_recovering() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(&directory.path().join("log"), LogOptions::default()).unwrap();
        let store = LogStore::open(log, 1).unwrap();
        store.mark_complete().await.unwrap();
        store.start_empty();
        store.mark_recovering().await.unwrap();
        assert_eq!(store.status().unwrap(), Some(LogStatus::Recovering));
    }
}
