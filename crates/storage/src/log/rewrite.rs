//! Removes purged entries from the log's files.
//!
//! By itself, raft-engine releases old files only when the log is large, and keeps their contents when it recycles them.
//! Its forced operations assume that nothing else runs, so this module excludes the cleaner. It excludes the writer
//! only for short steps. While entries are copied, the writer waits only if it has to replace some.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc;

use raft_engine::internals::LogQueue;

use super::entry::Adapter;
use super::error::LogError;
use super::group_logs::Written;
use super::queue::Request;
use super::shared::{GROUP_RESERVED, Shared};
use super::torn_tail::{FILE_HEADER, numbered_files};
use super::writer::{fail, panic_message};
use crate::snapshot::space;

/// The step of raft-engine's forced rewrite after which it has started a new file.
const AFTER_ROTATION: Option<u64> = Some(1);
/// The step after which it has copied the live entries, but has not released any file.
const AFTER_COPY: Option<u64> = Some(2);

/// Implements [`GroupLogs::seal`](super::GroupLogs::seal).
pub(super) fn seal(shared: &Shared) -> Result<u64, LogError> {
    space::check(directory(shared), space::RESERVE_BYTES).map_err(incomplete)?;
    sync(shared)?;
    let _cleaning = shared.cleaning.lock();
    rotate(shared)
}

/// Implements [`GroupLogs::rewrite`](super::GroupLogs::rewrite).
pub(super) fn rewrite(shared: &Shared, sealed: u64) -> Result<(), LogError> {
    // Purges reach the engine only with the next write.
    sync(shared)?;
    let _cleaning = shared.cleaning.lock();
    let copied_bytes = verify_entries(shared)?.min(sealed_bytes(shared, sealed).map_err(incomplete)?);
    // The node keeps writing during the copy, so leave as much space again.
    let needed = 2 * copied_bytes + space::RESERVE_BYTES;
    space::check(directory(shared), needed).map_err(incomplete)?;
    let engine = &shared.engine;
    let manager = shared.engine.purge_manager();
    let (_, last_rewritten) = engine.file_span(LogQueue::Rewrite);
    guarded(shared, || {
        manager.must_rewrite_rewrite_queue();
        manager.must_rewrite_append_queue(Some(sealed), AFTER_COPY);
        // The record of a group that is removed during this step could be released with its file.
        let _writing = shared.writing.lock();
        manager.must_rewrite_append_queue(Some(sealed), None);
    })?;
    let (first, _) = engine.file_span(LogQueue::Append);
    if first <= sealed || engine.file_span(LogQueue::Rewrite).0 <= last_rewritten {
        return Err(incomplete("an old file is still in use"));
    }
    empty_recycled(shared, first).map_err(incomplete)?;
    // The current file may be a recycled one. Closing it cuts off the old contents.
    rotate(shared).map(drop)
}

/// Starts a new file, and returns the number of the previous one.
fn rotate(shared: &Shared) -> Result<u64, LogError> {
    let _writing = shared.writing.lock();
    let (_, last) = shared.engine.file_span(LogQueue::Append);
    guarded(shared, || shared.engine.purge_manager().must_rewrite_append_queue(None, AFTER_ROTATION))?;
    Ok(last)
}

/// Empties the files that await reuse. After a crash, the engine reads them as part of the log, so they keep their
/// headers and are emptied oldest first.
fn empty_recycled(shared: &Shared, first_used: u64) -> io::Result<()> {
    for (_, path) in numbered_files(directory(shared), ".raftlog")?.iter().filter(|(number, _)| *number < first_used) {
        let _writing = shared.writing.lock();
        // The writer may have reused the file since it was listed.
        if path.try_exists()? {
            let file = File::options().write(true).open(path)?;
            file.set_len(FILE_HEADER as u64)?;
            file.sync_all()?;
        }
    }
    Ok(())
}

/// Reads all live entries, and returns their size. If the copy itself met a corrupt entry, it would stop the node, and
/// do so again after every restart.
fn verify_entries(shared: &Shared) -> Result<u64, LogError> {
    let engine = &shared.engine;
    let mut bytes = 0_u64;
    for group in engine.raft_groups() {
        let (Some(first), Some(last)) = (engine.first_index(group), engine.last_index(group)) else { continue };
        for index in first..=last {
            let entry = engine.get_entry::<Adapter>(group, index).map_err(|error| {
                incomplete(format!("entry {index} of group {group} is unreadable ({error}); run `dwell cluster scrub`"))
            })?;
            bytes += entry.map_or(0, |entry| entry.weight() as u64);
        }
    }
    Ok(bytes)
}

fn sealed_bytes(shared: &Shared, sealed: u64) -> io::Result<u64> {
    let (first, _) = shared.engine.file_span(LogQueue::Append);
    let mut files = numbered_files(directory(shared), ".raftlog")?;
    files.retain(|(number, _)| (first..=sealed).contains(number));
    files.extend(numbered_files(directory(shared), ".rewrite")?);
    files.iter().map(|(_, path)| fs::metadata(path).map(|metadata| metadata.len())).sum()
}

/// Waits until all queued changes are on disk.
fn sync(shared: &Shared) -> Result<(), LogError> {
    let (sender, receiver) = mpsc::channel();
    let written: Written = Box::new(move |result| drop(sender.send(result)));
    shared.queue.push(Request {
        group: GROUP_RESERVED,
        changes: Vec::new(),
        written: Some(written),
        capacity: None,
    })?;
    receiver.recv().map_err(LogError::failed)?
}

/// Runs a forced operation, which panics on an I/O error. That is as fatal as a failure of the cleaner.
fn guarded(shared: &Shared, operation: impl FnOnce()) -> Result<(), LogError> {
    catch_unwind(AssertUnwindSafe(operation)).map_err(|panic| {
        let error = LogError::failed(format!("rewriting log files: {}", panic_message(&*panic)));
        fail(shared, error.clone(), Vec::new());
        error
    })
}

fn directory(shared: &Shared) -> &Path {
    Path::new(shared.engine.path())
}

fn incomplete(reason: impl ToString) -> LogError {
    LogError::NotRewritten(reason.to_string())
}
