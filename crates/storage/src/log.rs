//! The Raft logs of all groups on a node, stored in one raft-engine instance.
//!
//! All writes go through one queue to one thread, which writes the pending requests with a single fsync (group commit).
//! Batches grow with the load, and the thread never waits for a batch to fill. Writes reach the disk in queue order,
//! which also orders a group's votes relative to its entries.
//!
//! Readers see a change as soon as it is queued. Entries stay in memory until they are on disk.

mod cache_budget;
mod entry;
mod error;
mod external_witness;
mod group;
mod group_logs;
mod identity;
mod metrics;
mod options;
mod queue;
mod reader;
mod rewrite;
mod shared;
mod stamp;
mod sync_marker;
mod torn_tail;
mod votes;
mod witness;
mod writer;

use std::collections::HashMap;
use std::fs;
use std::ops::Range;
use std::panic::catch_unwind;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use raft_engine::Engine;
use tokio::sync::{Semaphore, oneshot};

pub use self::cache_budget::{CacheBudget, Evictable};
pub use self::entry::LogEntry;
pub use self::error::LogError;
use self::external_witness::ExternalWitness;
use self::group::{Group, KEY_CALLER, KEY_PURGED, KEY_TRUNCATED, Located};
pub use self::group_logs::{Extent, GroupLogs, Written};
use self::metrics::LogMetrics;
pub use self::options::LogOptions;
use self::queue::{Change, Queue, Request, encode_position, encode_purge};
use self::reader::{ReadRequest, Reader};
use self::shared::{GROUP_RESERVED, Shared};
use self::sync_marker::SyncMarker;
use self::votes::Votes;
pub use self::votes::{has_vote_table, read_votes};
use self::witness::Witness;
pub use self::witness::has_witnessed_writes;
use self::writer::{Cleaner, KEY_BATCH, Writer, panic_message};
use crate::corruption::{CorruptPart, CorruptionSignal};
use crate::file::durable;

/// The number of times a read is attempted before its error is returned. A read can fail spuriously while raft-engine
/// rewrites files.
const READ_ATTEMPTS: usize = 8;

/// The Raft logs of a node's groups.
///
/// Dropping the log blocks until all queued writes are on disk.
pub struct Log {
    shared: Arc<Shared>,
    capacity: Arc<Semaphore>,
    options: LogOptions,
    cache_budget: Arc<CacheBudget>,
    /// The channel to the reader thread. Set to `None` on drop, which stops the thread.
    reads: Option<mpsc::Sender<ReadRequest>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Log {
    /// Opens the log in `directory`, or creates one if the directory is empty or missing.
    ///
    /// If a crash left the last write incomplete, that write is discarded. This is safe because it was never
    /// acknowledged.
    ///
    /// # Errors
    /// Fails if the log is corrupt in any other way, including damage to the last write after it was acknowledged. This
    /// method does not read every entry, so some corruption is detected only when the affected entry is read.
    pub fn open(directory: &Path, options: LogOptions) -> Result<Arc<Self>, LogError> {
        let config = options.engine_config(directory)?;
        fs::create_dir_all(directory).map_err(|error| LogError::open(directory, error))?;
        let stamp = identity::open(directory)?;
        let mut marker = SyncMarker::open(directory, &stamp)?;
        torn_tail::check(directory, &stamp)?;
        let engine = open_engine(directory, config)?;
        // raft-engine does not sync the directory after creating its first file.
        durable::sync_directory(directory).map_err(|error| LogError::open(directory, error))?;
        check_end(&engine, &mut marker)?;
        let groups = load_groups(&engine)?;
        let witness =
            options.witness_files.as_ref().map(|paths| Witness::open(paths, stamp, marker.batch())).transpose()?;
        // This check comes second, because a node can recover if only its log is outdated.
        let external_witness = options
            .external_witness_file
            .as_deref()
            .map(|path| ExternalWitness::open(path, stamp, marker.batch()))
            .transpose()?;
        let outdated_groups = witness.as_ref().map(Witness::outdated_groups).unwrap_or_default();
        let votes = options.votes_directory.as_deref().map(Votes::open).transpose();
        let votes = votes.map_err(|error| LogError::open(directory, error))?;

        // Register the metrics only after all checks have passed. If the log is corrupt, the caller quarantines it and
        // opens a new log with the same registry. Registering the metrics a second time would then fail.
        let metrics = LogMetrics::register(&options.registry)
            .map_err(|error| LogError::Options(format!("failed to register metrics: {error}")))?;
        let queue = Queue::new(metrics.write_queue.clone(), options.idle_sync_after);
        let engine = Arc::new(engine);
        let groups = RwLock::new(groups);
        let shared = Arc::new(Shared {
            engine,
            queue,
            groups,
            cleaning: Mutex::new(()),
            size_before_cleaning: Mutex::new(None),
            writing: Mutex::new(()),
            voting: RwLock::new(()),
            metrics,
        });
        // One pending wake-up is enough, because the cleaner thread's next run handles all earlier log compactions.
        let (compacted, wake) = mpsc::sync_channel(1);
        let batch_bytes_max = options.batch_bytes_max;
        let writer = Writer {
            shared: shared.clone(),
            stamp,
            marker,
            deletion: identity::DeletionCheck::open(directory)?,
            witness,
            external_witness,
            votes,
            compacted,
            batch_bytes_max,
            erased: Vec::new(),
        };
        let cleaner = Cleaner { shared: shared.clone(), compacted: wake, corruption: options.corruption.clone() };
        let (reads, requests) = mpsc::channel();
        let reader = Reader { shared: shared.clone(), requests };
        let threads = vec![
            spawn("log-reader", move || reader.run()).map_err(|error| LogError::open(directory, error))?,
            spawn("log-writer", move || writer.run()).map_err(|error| LogError::open(directory, error))?,
            spawn("log-cleaner", move || cleaner.run()).map_err(|error| LogError::open(directory, error))?,
        ];
        let capacity = Arc::new(Semaphore::new(options.queue_bytes_max.min(Semaphore::MAX_PERMITS)));
        let cache_budget = Arc::new(CacheBudget::new(options.tail_bytes_max));
        let log = Self { shared, capacity, options, cache_budget, reads: Some(reads), threads: Mutex::new(threads) };
        outdated_groups.into_iter().try_for_each(|group| log.erase(group, Box::new(drop)))?;
        Ok(Arc::new(log))
    }

    /// Returns the error that stopped the log from accepting writes, if any.
    pub fn failure(&self) -> Option<LogError> {
        self.shared.queue.failure()
    }

    fn put_changes(
        &self,
        group: u64,
        key: &[u8],
        value: Bytes,
        mut changes: Vec<Change>,
        written: Option<Written>,
    ) -> Result<(), LogError> {
        let group = self.shared.group(group)?;
        let mut state = group.lock();
        changes.push(Change::Put([&[KEY_CALLER], key].concat(), value.to_vec()));
        self.shared.queue.push(Request { group: group.id, changes, written, capacity: None })?;
        state.values.insert(key.to_vec(), value);
        Ok(())
    }

    async fn read_from_disk(&self, group: u64, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, LogError> {
        let stopped = || LogError::Failed("the reader thread has stopped".to_owned());
        let (reply, read) = oneshot::channel();
        let reads = self.reads.as_ref().ok_or_else(stopped)?;
        reads.send(ReadRequest { group, range, bytes_max, reply }).map_err(|_| stopped())?;
        read.await.map_err(|_| stopped())?
    }
}

impl GroupLogs for Log {
    fn cache_budget(&self) -> Arc<CacheBudget> {
        self.cache_budget.clone()
    }

    fn corruption(&self) -> CorruptionSignal {
        self.options.corruption.clone()
    }

    fn failed(&self) -> BoxFuture<'_, LogError> {
        Box::pin(self.shared.queue.failed())
    }

    fn used_bytes(&self) -> u64 {
        self.shared.engine.get_used_size() as u64
    }

    fn idle_bytes(&self) -> u64 {
        // Allow for one extra file, because raft-engine copies live entries out of old files before releasing them.
        self.options.purge_threshold_bytes + self.options.file_bytes
    }

    fn cleanup_bytes(&self) -> u64 {
        let used = self.used_bytes();
        // The copies of a running cleanup use the space that was set aside for them, and need none of their own.
        let before = self.shared.size_before_cleaning.lock().map_or(used, |before| before.min(used));
        before.saturating_sub(self.idle_bytes()).saturating_sub(used - before)
    }

    fn groups(&self) -> Vec<u64> {
        self.shared.engine.raft_groups().into_iter().filter(|id| *id != GROUP_RESERVED).collect()
    }

    fn extent(&self, group: u64) -> Result<Extent, LogError> {
        let group = self.shared.group(group)?;
        let state = group.lock();
        Ok(Extent { purged: state.purged.clone(), last: state.entries.as_ref().map(|entries| entries.end - 1) })
    }

    fn append(&self, group: u64, entries: Vec<LogEntry>, written: Written) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            let group = self.shared.group(group)?;
            let weight: usize = entries.iter().map(LogEntry::weight).sum();
            // Reserve at most the write queue's total capacity, so that an oversized append can proceed once the queue
            // is empty.
            let capacity = weight.min(self.options.queue_bytes_max).min(u32::MAX as usize) as u32;
            let capacity = self.capacity.clone().acquire_many_owned(capacity).await;
            let capacity = capacity.map_err(LogError::failed)?;

            let mut state = group.lock();
            state.check_append(group.id, &entries)?;
            let mut changes = Vec::with_capacity(2);
            if !entries.is_empty() {
                changes.push(Change::Append(entries.clone()));
                if state.truncated.is_some() {
                    changes.push(Change::Put(KEY_TRUNCATED.to_vec(), encode_position(None)));
                }
            }
            let request = Request { group: group.id, changes, written: Some(written), capacity: Some(capacity) };
            // Enqueue under the group's lock, so that the queue order matches the order in which readers see changes.
            let number = self.shared.queue.push(request)?;
            state.append(number, entries);
            Ok(())
        })
    }

    fn truncate(&self, group: u64, index: u64, written: Written) -> Result<(), LogError> {
        let group = self.shared.group(group)?;
        let mut state = group.lock();
        let is_needed = state.entries.as_ref().is_some_and(|entries| index < entries.end);
        let changes = match is_needed {
            true => vec![Change::Put(KEY_TRUNCATED.to_vec(), encode_position(Some(index)))],
            false => Vec::new(),
        };
        self.shared.queue.push(Request { group: group.id, changes, written: Some(written), capacity: None })?;
        if is_needed {
            state.truncate(index);
        }
        Ok(())
    }

    fn purge(&self, group: u64, index: u64, metadata: Bytes) -> Result<(), LogError> {
        let group = self.shared.group(group)?;
        let mut state = group.lock();
        if state.purged.as_ref().is_some_and(|(purged, _)| index <= *purged) {
            return Ok(());
        }
        let mut changes = vec![
            Change::Put(KEY_PURGED.to_vec(), encode_purge(index, &metadata)),
            Change::Compact(index.saturating_add(1)),
        ];
        // Rewrite all of the group's keys. Otherwise, a rarely written key such as the vote would remain in an old log
        // file, and neither that file nor any later one could be deleted.
        changes.push(Change::Put(KEY_TRUNCATED.to_vec(), encode_position(state.truncated)));
        let values = state.values.iter();
        changes.extend(values.map(|(key, value)| Change::Put([&[KEY_CALLER], &key[..]].concat(), value.to_vec())));
        self.shared.queue.push(Request { group: group.id, changes, written: None, capacity: None })?;
        state.purge(index, metadata);
        Ok(())
    }

    fn clean(&self, group: u64) -> Result<(), LogError> {
        let group = self.shared.group(group)?;
        let begin = group.lock().begin();
        let written: Written = Box::new(|_| {});
        // Repeat the last log compaction to wake the thread that deletes old files.
        let changes = vec![Change::Compact(begin)];
        self.shared.queue.push(Request { group: group.id, changes, written: Some(written), capacity: None })?;
        Ok(())
    }

    fn seal(&self) -> Result<u64, LogError> {
        rewrite::seal(&self.shared)
    }

    fn rewrite(&self, sealed: u64) -> Result<(), LogError> {
        rewrite::rewrite(&self.shared, sealed)
    }

    fn erase(&self, group: u64, written: Written) -> Result<(), LogError> {
        let group = self.shared.group(group)?;
        let mut groups = self.shared.groups.write();
        let mut state = group.lock();
        let changes = vec![Change::Erase];
        self.shared.queue.push(Request { group: group.id, changes, written: Some(written), capacity: None })?;
        state.erase();
        // Keep the group in the map if another caller still holds a reference to it. Removing it would let a later call
        // create a second instance of the same group.
        if Arc::strong_count(&group) == 2 {
            groups.remove(&group.id);
        }
        Ok(())
    }

    fn forget_vote(&self, group: u64) -> Result<(), LogError> {
        let written: Written = Box::new(|_| {});
        let changes = vec![Change::ForgetVote];
        self.shared.queue.push(Request { group, changes, written: Some(written), capacity: None })?;
        Ok(())
    }

    fn put(&self, group: u64, key: &[u8], value: Bytes, written: Written) -> Result<(), LogError> {
        self.put_changes(group, key, value, Vec::new(), Some(written))
    }

    fn put_vote(&self, group: u64, key: &[u8], vote: Bytes, written: Written) -> Result<(), LogError> {
        let keep = Change::CopyVote(vote.to_vec());
        self.put_changes(group, key, vote, vec![keep], Some(written))
    }

    fn vote_copies(&self, group: u64) -> Result<Option<Vec<Bytes>>, LogError> {
        let Some(directory) = &self.options.votes_directory else { return Ok(None) };
        let _voting = self.shared.voting.read();
        read_votes(directory, group).map(Some).map_err(|error| LogError::open(directory, error))
    }

    fn put_lazily(&self, group: u64, key: &[u8], value: Bytes) -> Result<(), LogError> {
        self.put_changes(group, key, value, Vec::new(), None)
    }

    fn get(&self, group: u64, key: &[u8]) -> Result<Option<Bytes>, LogError> {
        Ok(self.shared.group(group)?.lock().values.get(key).cloned())
    }

    fn read(&self, group: u64, range: Range<u64>, bytes_max: usize) -> BoxFuture<'_, Result<Vec<LogEntry>, LogError>> {
        Box::pin(async move {
            self.read_unreported(group, range, bytes_max).await.inspect_err(|error| {
                if let LogError::Corrupt(reason) = error {
                    self.options.corruption.report(CorruptPart::Log, reason);
                }
            })
        })
    }

    fn read_unreported(
        &self,
        group: u64,
        range: Range<u64>,
        bytes_max: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, LogError>> {
        Box::pin(async move {
            let group = self.shared.group(group)?;
            let mut attempt = 1;
            loop {
                let Located { on_disk, in_memory, removals } = group.lock().locate(range.clone());
                let count = on_disk.end - on_disk.start;
                let read = match count {
                    0 => Ok(Vec::new()),
                    _ => self.read_from_disk(group.id, on_disk, bytes_max).await,
                };
                // Retry if entries were removed, and possibly replaced, during the disk read.
                if group.lock().removals != removals {
                    continue;
                }
                match read {
                    Ok(mut entries) => {
                        // If the disk read returned fewer entries than requested, `bytes_max` has already been reached.
                        if entries.len() as u64 == count {
                            extend_within(&mut entries, in_memory, bytes_max);
                        }
                        return Ok(entries);
                    }
                    // The file may have been replaced during the read, because raft-engine moves live entries out of
                    // old files.
                    Err(_) if attempt < READ_ATTEMPTS => attempt += 1,
                    Err(error) => return Err(error),
                }
            }
        })
    }
}

fn extend_within(entries: &mut Vec<LogEntry>, more: Vec<LogEntry>, bytes_max: usize) {
    let mut bytes: usize = entries.iter().map(|entry| entry.payload().len()).sum();
    for entry in more {
        bytes += entry.payload().len();
        if bytes > bytes_max && !entries.is_empty() {
            break;
        }
        entries.push(entry);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.queue.close();
        self.reads = None;
        for handle in self.threads.lock().drain(..) {
            // A callback on the writer thread may have held the last reference, and a thread cannot join itself.
            if handle.thread().id() != thread::current().id() && handle.join().is_err() {
                tracing::error!("a Raft log thread panicked");
            }
        }
    }
}

fn open_engine(directory: &Path, config: raft_engine::Config) -> Result<Engine, LogError> {
    catch_unwind(|| Engine::open(config))
        .map_err(|panic| LogError::Corrupt(format!("{}: {}", directory.display(), panic_message(&*panic))))?
        .map_err(|error| match error {
            raft_engine::Error::Corruption(_) | raft_engine::Error::Codec(_) | raft_engine::Error::Protobuf(_) => {
                LogError::Corrupt(format!("{}: {error}", directory.display()))
            }
            // This I/O error indicates corruption. raft-engine 0.4.2 tries to truncate any file whose last batch has a
            // bad checksum. The truncation fails for older files, because only the newest file is open for writing.
            raft_engine::Error::Io(error)
                if error.kind() == std::io::ErrorKind::InvalidInput && error.to_string() == "ftruncate" =>
            {
                LogError::Corrupt(format!("{}: the last batch of an older file is corrupt", directory.display()))
            }
            error => LogError::open(directory, error),
        })
}

/// Checks that the log still contains the last synced write batch, as recorded in `marker`.
fn check_end(engine: &Engine, marker: &mut SyncMarker) -> Result<(), LogError> {
    let number = engine.get(GROUP_RESERVED, KEY_BATCH).map(|number| {
        let number = <[u8; 8]>::try_from(number);
        number.map_err(|_| LogError::Corrupt("the batch number is not 8 bytes long".to_owned()))
    });
    // There is no batch number if the log is empty.
    let last = number.transpose()?.map_or(0, u64::from_be_bytes);
    if last < marker.batch() {
        return Err(LogError::Corrupt(format!(
            "it ends with batch {last}, but batch {} was synced, so acknowledged writes are missing",
            marker.batch()
        )));
    }
    marker.resume(last);
    Ok(())
}

fn load_groups(engine: &Engine) -> Result<HashMap<u64, Arc<Group>>, LogError> {
    let mut groups = HashMap::new();
    for id in engine.raft_groups().into_iter().filter(|id| *id != GROUP_RESERVED) {
        let group = Group::load(engine, id)?;
        // raft-engine can forget a compaction if the file containing the compaction record is deleted. Compact again,
        // so that raft-engine does not see a gap between the stale entries and the next appended entry.
        let begin = group.lock().begin();
        if engine.first_index(id).is_some_and(|first| first < begin) {
            engine.compact_to(id, begin);
        }
        groups.insert(id, Arc::new(group));
    }
    Ok(groups)
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(run)
}
