//! The writer thread, which commits the pending requests of all groups with one fsync.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};

use raft_engine::{Command, LogBatch};

use super::entry::Adapter;
use super::error::LogError;
use super::external_witness::ExternalWitness;
use super::identity::DeletionCheck;
use super::queue::{Change, Request, WriteBatch};
use super::shared::{GROUP_RESERVED, Shared};
use super::stamp::Stamp;
use super::sync_marker::SyncMarker;
use super::votes::Votes;
use super::witness::Witness;
use crate::corruption::{CorruptPart, CorruptionSignal};

const KEY_STAMP: &[u8] = b"stamp";
/// The key under which each record stores its batch number. See [`SyncMarker`].
pub(super) const KEY_BATCH: &[u8] = b"batch";

/// The writer thread, which drains the queue until it is closed or a write fails.
pub(super) struct Writer {
    pub shared: Arc<Shared>,
    pub stamp: Stamp,
    pub marker: SyncMarker,
    pub deletion: DeletionCheck,
    pub witness: Option<Witness>,
    pub external_witness: Option<ExternalWitness>,
    /// The writer for backup copies of the Raft votes, or `None` if votes are stored only in the log.
    pub votes: Option<Votes>,
    /// The channel that wakes the [`Cleaner`].
    pub compacted: SyncSender<()>,
    pub batch_bytes_max: usize,
    /// The erased Raft groups whose old entries the [`Cleaner`] may still be using while it rewrites log files.
    pub erased: Vec<u64>,
}

impl Writer {
    pub fn run(mut self) {
        let mut batch = LogBatch::default();
        while let Some(WriteBatch { mut requests, last_number }) = self.shared.queue.take(self.batch_bytes_max) {
            if let Err(error) = self.write(&mut batch, &mut requests) {
                fail(&self.shared, error, requests);
                return;
            }
            self.shared.forget_written(&requests, last_number);
            let has_compacted = requests.iter().flat_map(|request| &request.changes).any(is_compact);
            for request in requests {
                // Release the queue capacity first, so that it is available when the caller is notified.
                drop(request.capacity);
                if let Some(written) = request.written {
                    written(Ok(()));
                }
            }
            // Wake the cleaner thread only after running the callbacks, because removing old files is less urgent.
            if has_compacted {
                // Send errors can be ignored. A full channel means that a wake-up is already pending, and a closed
                // channel means that the cleaner thread has already marked the write queue as failed.
                self.compacted.try_send(()).ok();
            }
        }
    }

    fn write(&mut self, batch: &mut LogBatch, requests: &mut [Request]) -> Result<(), LogError> {
        let number = self.marker.batch() + 1;
        let mut entries_count = 0;
        let has_vote = changes(requests).any(|(_, change)| matches!(change, Change::CopyVote(_)));
        self.write_vote_copies(requests).map_err(|error| LogError::write("copying votes", &error))?;
        // raft-engine requires that entries are not replaced while the cleaner or an erasure copies them.
        let replaces_entries = self.recreates_group(requests) || self.overwrites_entries(requests);
        let cleaning = replaces_entries.then(|| self.shared.cleaning.lock());
        for request in &mut *requests {
            entries_count += add(batch, request).map_err(LogError::failed)?;
        }
        // Add the log ID last, because torn-write detection expects it at the end of the record.
        batch.put(GROUP_RESERVED, KEY_BATCH.to_vec(), number.to_be_bytes().to_vec()).map_err(LogError::failed)?;
        batch.put(GROUP_RESERVED, KEY_STAMP.to_vec(), self.stamp.to_vec()).map_err(LogError::failed)?;
        let metrics = &self.shared.metrics;
        let timer = metrics.fsync_seconds.start_timer();
        let writing = self.shared.writing.lock();
        // raft-engine panics if fdatasync fails, because the kernel may have dropped the dirty pages. Catch the panic
        // so that every waiting caller receives an error.
        let bytes = catch_unwind(AssertUnwindSafe(|| self.shared.engine.write(batch, true)))
            .map_err(|panic| LogError::failed(panic_message(&*panic)))?
            .map_err(|error| LogError::engine("writing a batch", &error))?;
        drop(writing);
        if !self.erased.is_empty() && (cleaning.is_some() || self.shared.cleaning.try_lock().is_some()) {
            self.erased.clear();
        }
        // Before acknowledging any write, check that the log still exists. Then record the batch number in both the
        // sync marker and the witness files.
        self.deletion.check()?;
        self.marker.advance(number).map_err(|error| LogError::write("marking a batch as durable", &error))?;
        if let Some(witness) = self.witness.as_mut().filter(|_| entries_count > 0 || has_vote) {
            let appends = changes(requests).filter(|(_, change)| matches!(change, Change::Append(_)));
            witness
                .advance(number, appends.map(|(group, _)| group))
                .map_err(|error| LogError::write("updating the witness", &error))?;
        }
        if let Some(witness) = self.external_witness.as_mut().filter(|_| entries_count > 0 || has_vote) {
            witness.advance(number);
        }
        timer.observe_duration();
        metrics.batch_entries.observe(entries_count as f64);
        metrics.batch_bytes.observe(bytes as f64);
        Ok(())
    }

    /// Writes backup copies of the Raft votes in `requests` as a single batch. Batching matters because when a node
    /// fails, every group that it led holds an election at the same time.
    fn write_vote_copies(&mut self, requests: &[Request]) -> io::Result<()> {
        let Some(votes) = &mut self.votes else { return Ok(()) };
        for (group, change) in changes(requests) {
            match change {
                Change::CopyVote(vote) => votes.set(group, vote)?,
                Change::ForgetVote => votes.forget(group),
                _ => {}
            }
        }
        if !votes.is_stale() {
            return Ok(());
        }
        let _voting = self.shared.voting.write();
        votes.write()
    }

    /// Updates the list of erased groups, and returns whether any request appends entries to an erased group.
    fn recreates_group(&mut self, requests: &[Request]) -> bool {
        let mut recreates_group = false;
        for (group, change) in changes(requests) {
            match change {
                Change::Erase => self.erased.push(group),
                Change::Append(_) => recreates_group |= self.erased.contains(&group),
                _ => {}
            }
        }
        recreates_group
    }

    /// Returns whether any request appends at an index that the engine holds. This includes truncated entries, which
    /// stay in the engine until they are overwritten.
    fn overwrites_entries(&self, requests: &[Request]) -> bool {
        changes(requests).any(|(group, change)| {
            let Change::Append(entries) = change else { return false };
            entries.first().zip(self.shared.engine.last_index(group)).is_some_and(|(first, last)| first.index() <= last)
        })
    }
}

/// Iterates over the changes in `requests` in order, each with its group ID.
fn changes(requests: &[Request]) -> impl Iterator<Item = (u64, &Change)> {
    requests.iter().flat_map(|request| request.changes.iter().map(|change| (request.group, change)))
}

/// Adds a request to the batch and returns the number of entries added.
fn add(batch: &mut LogBatch, request: &mut Request) -> raft_engine::Result<usize> {
    let mut entries_count = 0;
    for change in &mut request.changes {
        match change {
            Change::Append(entries) => {
                batch.add_entries::<Adapter>(request.group, entries)?;
                entries_count += entries.len();
            }
            Change::Put(key, value) => batch.put(request.group, std::mem::take(key), std::mem::take(value))?,
            // These changes affect only the separate vote files, not the log.
            Change::CopyVote(_) | Change::ForgetVote => {}
            Change::Erase => batch.add_command(request.group, Command::Clean),
            Change::Compact(index) => batch.add_command(request.group, Command::Compact { index: *index }),
        }
    }
    Ok(entries_count)
}

fn is_compact(change: &Change) -> bool {
    matches!(change, Change::Compact(_) | Change::Erase)
}

/// The thread that recycles or deletes obsolete log files. This work runs outside the writer thread because it can be
/// slow: raft-engine may first have to copy an idle group's remaining entries out of an old file.
pub(super) struct Cleaner {
    pub shared: Arc<Shared>,
    /// The channel on which the writer signals that the log has been compacted. It closes when the writer exits.
    pub compacted: Receiver<()>,
    pub corruption: CorruptionSignal,
}

impl Cleaner {
    pub fn run(self) {
        while self.compacted.recv().is_ok() {
            let cleaning = self.shared.cleaning.lock();
            *self.shared.size_before_cleaning.lock() = Some(self.shared.engine.get_used_size() as u64);
            let cleaned = catch_unwind(AssertUnwindSafe(|| self.shared.engine.purge_expired_files()));
            *self.shared.size_before_cleaning.lock() = None;
            drop(cleaning);
            let error = match cleaned {
                Ok(Ok(heavy_groups)) => {
                    if !heavy_groups.is_empty() {
                        tracing::debug!(groups = ?heavy_groups, "old log files are still in use by some groups");
                    }
                    continue;
                }
                // Record the corruption so that it is handled at the next startup. Otherwise, the node would fail on
                // the same entry after every restart.
                Ok(Err(error @ raft_engine::Error::Corruption(_))) => {
                    self.corruption.report(CorruptPart::Log, &error);
                    error
                }
                Ok(Err(error)) => error,
                Err(panic) => raft_engine::Error::Other(panic_message(&*panic).into()),
            };
            // A cleanup failure is fatal, because cleanup does more than delete old files: it also rewrites live
            // entries.
            fail(&self.shared, LogError::engine("cleaning up old log files", &error), Vec::new());
            return;
        }
    }
}

/// Fails all pending requests and rejects future ones.
pub(super) fn fail(shared: &Shared, error: LogError, requests: Vec<Request>) {
    tracing::error!(%error, "the Raft log has failed");
    // Leak the engine, because its destructor syncs the last log file and panics if the sync fails.
    std::mem::forget(shared.engine.clone());
    let waiting = shared.queue.fail(error.clone());
    for written in requests.into_iter().chain(waiting).filter_map(|request| request.written) {
        written(Err(error.clone()));
    }
}

pub(super) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    panic
        .downcast_ref::<String>()
        .cloned()
        .or_else(|| panic.downcast_ref::<&str>().map(|message| (*message).to_owned()))
        .unwrap_or_else(|| "panicked".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use bytes::Bytes;
    use futures::FutureExt as _;
    use futures::executor::block_on;

    use crate::log::{GroupLogs, Log, LogEntry, LogError, LogOptions, Written};

    #[test]
    fn a_failure_is_announced_without_a_write() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path(), LogOptions::default()).unwrap();
        let mut failed = log.failed();
        assert!((&mut failed).now_or_never().is_none());
        super::fail(&log.shared, LogError::failed("cleanup"), Vec::new());
        assert!(matches!(block_on(failed), LogError::Failed(_)));
    }

    #[test]
    fn what_a_running_cleanup_has_written_needs_no_more_space() {
        let directory = tempfile::tempdir().unwrap();
        let options = LogOptions { file_bytes: 1 << 20, purge_threshold_bytes: 1 << 20, ..LogOptions::default() };
        let log = Log::open(directory.path(), options).unwrap();
        for index in 1..=8 {
            let (sender, receiver) = mpsc::channel();
            let written: Written = Box::new(move |result| drop(sender.send(result)));
            block_on(log.append(1, vec![LogEntry::new(index, vec![0; 1 << 20].into())], written)).unwrap();
            receiver.recv().unwrap().unwrap();
        }
        let excess = log.used_bytes() - log.idle_bytes();
        assert_eq!(log.cleanup_bytes(), excess);
        *log.shared.size_before_cleaning.lock() = Some(log.used_bytes() - (1 << 20));
        assert_eq!(log.cleanup_bytes(), excess - (2 << 20));
    }

    #[test]
    fn only_an_append_that_overwrites_waits_for_cleaning() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::open(directory.path(), LogOptions::default()).unwrap();
        let append = |group: u64, index: u64| {
            let (sender, receiver) = mpsc::channel();
            let written: Written = Box::new(move |result| drop(sender.send(result)));
            block_on(log.append(group, vec![LogEntry::new(index, Bytes::from("entry"))], written)).unwrap();
            receiver
        };
        for (group, is_truncated) in [(1, false), (2, true)] {
            let cleaning = log.shared.cleaning.lock();
            append(group, 1).recv().unwrap().unwrap();
            append(group, 2).recv().unwrap().unwrap();
            if is_truncated {
                log.truncate(group, 2, Box::new(drop)).unwrap();
            }
            let overwritten = append(group, 2);
            assert!(overwritten.recv_timeout(Duration::from_millis(100)).is_err(), "group {group} did not wait");
            drop(cleaning);
            overwritten.recv().unwrap().unwrap();
        }
    }
}
