//! The ordered queue of pending log writes.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use prometheus::IntGauge;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::entry::LogEntry;
use super::error::LogError;
use super::group_logs::Written;

/// A change to a group's log.
#[derive(Debug)]
pub(super) enum Change {
    /// Appends consecutive entries.
    Append(Vec<LogEntry>),
    /// Stores a key-value pair for the Raft group.
    Put(Vec<u8>, Vec<u8>),
    /// Writes the backup copies of the group's Raft vote. This happens before the vote is written to the log.
    CopyVote(Vec<u8>),
    /// Removes the backup copies of the group's Raft vote.
    ForgetVote,
    /// Discards the entries below this index.
    Compact(u64),
    /// Removes all of the group's entries and keys.
    Erase,
}

/// A batch of changes to write together, and a callback to run when the write completes.
pub(super) struct Request {
    pub group: u64,
    pub changes: Vec<Change>,
    /// The completion callback. A request without a callback does not trigger a disk write, and is included in the next
    /// batch instead.
    pub written: Option<Written>,
    /// The queue capacity reserved for the request, released on drop.
    pub capacity: Option<OwnedSemaphorePermit>,
}

impl Request {
    fn weight(&self) -> usize {
        let change = |change: &Change| match change {
            Change::Append(entries) => entries.iter().map(LogEntry::weight).sum(),
            Change::Put(key, value) => key.len() + value.len(),
            Change::CopyVote(vote) => vote.len(),
            Change::ForgetVote | Change::Compact(_) | Change::Erase => size_of::<u64>(),
        };
        self.changes.iter().map(change).sum()
    }
}

/// The write queue shared by all Raft groups. A single writer processes the writes in order.
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    length: IntGauge,
    idle_sync_after: Duration,
    failed: Notify,
}

#[derive(Default)]
struct State {
    requests: VecDeque<Request>,
    /// The sequence number of the next request.
    next_number: u64,
    /// The number of queued requests that have a completion callback.
    awaited: usize,
    closed: bool,
    failed: Option<LogError>,
}

/// A batch of write requests that share one fsync. It also holds the sequence number of the last request.
pub(super) struct WriteBatch {
    pub requests: Vec<Request>,
    pub last_number: u64,
}

impl Queue {
    pub fn new(length: IntGauge, idle_sync_after: Option<Duration>) -> Self {
        let idle_sync_after = idle_sync_after.unwrap_or(Duration::MAX);
        Self { state: Mutex::default(), changed: Condvar::new(), length, idle_sync_after, failed: Notify::new() }
    }

    /// Enqueues a request and returns its sequence number. Requests are written in sequence order.
    pub fn push(&self, request: Request) -> Result<u64, LogError> {
        let mut state = self.state.lock();
        if let Some(error) = &state.failed {
            return Err(error.clone());
        }
        let is_awaited = request.written.is_some();
        state.awaited += usize::from(is_awaited);
        state.requests.push_back(request);
        let number = state.next_number;
        state.next_number += 1;
        self.length.set(state.requests.len() as i64);
        drop(state);
        if is_awaited {
            self.changed.notify_one();
        }
        Ok(number)
    }

    /// Blocks until there is a batch to write, then dequeues up to `bytes_max` bytes of requests (always at least one
    /// request). Returns `None` once the queue is closed and empty.
    pub fn take(&self, bytes_max: usize) -> Option<WriteBatch> {
        let mut state = self.state.lock();
        while state.awaited == 0 && !state.closed {
            if self.changed.wait_for(&mut state, self.idle_sync_after).timed_out() && !state.requests.is_empty() {
                break;
            }
        }
        let mut bytes = 0;
        let mut requests = Vec::with_capacity(state.requests.len());
        while let Some(request) = state.requests.front() {
            bytes += request.weight();
            if bytes > bytes_max && !requests.is_empty() {
                break;
            }
            requests.extend(state.requests.pop_front());
        }
        state.awaited -= requests.iter().filter(|request| request.written.is_some()).count();
        self.length.set(state.requests.len() as i64);
        let last_number = (state.next_number - state.requests.len() as u64).checked_sub(1)?;
        (!requests.is_empty()).then_some(WriteBatch { requests, last_number })
    }

    /// Rejects all future requests and returns the pending ones. Only the first error is kept.
    pub fn fail(&self, error: LogError) -> Vec<Request> {
        let mut state = self.state.lock();
        state.failed.get_or_insert(error);
        self.failed.notify_waiters();
        state.awaited = 0;
        self.length.set(0);
        state.requests.drain(..).collect()
    }

    /// Returns the error that stopped the queue from accepting requests, if any.
    pub fn failure(&self) -> Option<LogError> {
        self.state.lock().failed.clone()
    }

    /// Waits until the queue stops accepting requests, and returns the error.
    pub async fn failed(&self) -> LogError {
        loop {
            let notified = self.failed.notified();
            if let Some(error) = self.failure() {
                return error;
            }
            notified.await;
        }
    }

    /// Signals the writer to exit once it has drained the queue.
    pub fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_all();
    }
}

/// Encodes an optional log index. `None` is encoded as an empty value.
pub(super) fn encode_position(position: Option<u64>) -> Vec<u8> {
    position.map(|position| position.to_be_bytes().to_vec()).unwrap_or_default()
}

/// Decodes a value written by [`encode_position`].
pub(super) fn decode_position(bytes: &[u8]) -> Result<Option<u64>, LogError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let bytes: [u8; 8] =
        bytes.try_into().map_err(|_| LogError::Corrupt("a stored log index is not 8 bytes long".to_owned()))?;
    Ok(Some(u64::from_be_bytes(bytes)))
}

/// Encodes the index up to which the log was purged, followed by the caller's metadata.
pub(super) fn encode_purge(index: u64, metadata: &[u8]) -> Vec<u8> {
    [&index.to_be_bytes(), metadata].concat()
}

/// Decodes a value written by [`encode_purge`].
pub(super) fn decode_purge(bytes: &[u8]) -> Result<(u64, Bytes), LogError> {
    let (index, metadata) = bytes
        .split_first_chunk::<8>()
        .ok_or_else(|| LogError::Corrupt("a purge record is shorter than 8 bytes".to_owned()))?;
    Ok((u64::from_be_bytes(*index), Bytes::copy_from_slice(metadata)))
}
