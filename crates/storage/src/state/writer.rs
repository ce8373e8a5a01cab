//! The thread that writes buffered commits to the databases, and keeps all groups within the node's memory budget.
//!
//! A group's buffer is written when it reaches the per-group limit. The total across groups can exceed the node's limit
//! before any single buffer is full. The oldest buffers are then written first, so that idle groups do not hold memory
//! that busy groups need.
//!
//! The thread also flushes memtables to free memory. On its own, RocksDB flushes only the database being written to,
//! even if most of the memory is used by other databases.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use rocksdb::WriteBufferManager;

use super::error::StateError;
use crate::corruption::CorruptionSignal;

/// The node-wide soft limit on buffered commits, as a multiple of the per-group limit. When the soft limit is exceeded,
/// the oldest buffers are written to their databases.
const SOFT_LIMIT_FACTOR: usize = 4;
/// The node-wide hard limit on buffered commits, as a multiple of the per-group limit. Above this limit, a thread that
/// commits must write its buffer to the database itself instead of leaving that to the background writer.
const HARD_LIMIT_FACTOR: usize = 6;
/// The maximum number of memtable flushes to start at a time. The limit keeps a busy group's flush from waiting behind
/// too many others.
const FLUSHES_MAX: usize = 16;

/// A Raft group's buffer of commits that have not been written to its database.
pub(super) trait WriteBuffer: Send + Sync {
    /// Returns the size of the buffered data that has not been written to the database, in bytes.
    fn unwritten_bytes(&self) -> usize;
    /// Writes the batch of commits that was queued when the buffer reached its size limit.
    fn write_due(&self) -> Result<(), rocksdb::Error>;
    /// Writes all buffered data to the database.
    fn write_everything(&self) -> Result<(), rocksdb::Error>;
    /// Returns the size of the memtables that are not being flushed, in bytes.
    fn memtable_bytes(&self) -> usize;
    /// Starts flushing the memtables in the background.
    fn begin_flush(&self) -> Result<(), rocksdb::Error>;
}

/// A node's background writer for buffered commits. The thread starts when the first Raft group registers, and stops
/// when this value is dropped.
pub(super) struct Writer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    group_bytes_max: usize,
    /// The total size of all commit buffers, in bytes. Each Raft group updates this counter directly.
    unwritten_bytes: Arc<AtomicUsize>,
    members_count: AtomicUsize,
    write_buffers: WriteBufferManager,
    queues: Mutex<WorkQueues>,
    woken: Condvar,
}

/// The queues of Raft groups waiting for the writer thread. A group appears at most once in each queue.
#[derive(Default)]
struct WorkQueues {
    members: Vec<Arc<Member>>,
    /// The groups whose buffers have reached the per-group limit.
    due: VecDeque<Arc<Member>>,
    /// The groups that may have buffered writes. The group with the oldest write comes first.
    dirty: VecDeque<Arc<Member>>,
    is_closed: bool,
}

struct Member {
    /// The group's buffer, locked while the writer thread uses it. `None` once the group has unregistered.
    buffer: Mutex<Option<Arc<dyn WriteBuffer>>>,
    is_dirty: AtomicBool,
    corruption: CorruptionSignal,
}

/// A group's registration with the writer thread. After the registration is dropped, the thread no longer uses the
/// group's database.
pub(super) struct Registration {
    shared: Arc<Shared>,
    member: Arc<Member>,
}

impl Writer {
    pub fn new(group_bytes_max: usize, write_buffers: WriteBufferManager) -> Writer {
        let shared = Shared {
            group_bytes_max,
            unwritten_bytes: Arc::default(),
            members_count: AtomicUsize::new(0),
            write_buffers,
            queues: Mutex::default(),
            woken: Condvar::new(),
        };
        Writer { shared: Arc::new(shared), thread: Mutex::new(None) }
    }

    /// Returns the shared counter of bytes buffered by all groups.
    pub fn unwritten_bytes(&self) -> &Arc<AtomicUsize> {
        &self.shared.unwritten_bytes
    }

    /// Returns the number of registered groups.
    pub fn members_count(&self) -> usize {
        self.shared.members_count.load(Ordering::Relaxed)
    }

    pub fn join(&self, buffer: Arc<dyn WriteBuffer>, corruption: CorruptionSignal) -> io::Result<Registration> {
        let mut thread = self.thread.lock();
        if thread.is_none() {
            let shared = self.shared.clone();
            *thread = Some(std::thread::Builder::new().name("state-writer".to_owned()).spawn(move || shared.run())?);
        }
        let member =
            Arc::new(Member { buffer: Mutex::new(Some(buffer)), is_dirty: AtomicBool::new(false), corruption });
        self.shared.queues.lock().members.push(member.clone());
        self.shared.members_count.fetch_add(1, Ordering::Relaxed);
        Ok(Registration { shared: self.shared.clone(), member })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.queues.lock().is_closed = true;
        self.shared.woken.notify_one();
        if self.thread.get_mut().take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the state writer thread panicked");
        }
    }
}

impl Registration {
    /// Notifies the writer thread of a commit. `is_due` is `true` if the group's buffer has reached its size limit.
    pub fn record_commit(&self, is_due: bool) {
        let wakes = is_due || self.exceeds_soft_limit();
        if !wakes && self.member.is_dirty.load(Ordering::Relaxed) {
            return;
        }
        let mut queues = self.shared.queues.lock();
        if !self.member.is_dirty.swap(true, Ordering::Relaxed) {
            queues.dirty.push_back(self.member.clone());
        }
        if is_due && !queues.due.iter().any(|member| Arc::ptr_eq(member, &self.member)) {
            queues.due.push_back(self.member.clone());
        }
        drop(queues);
        if wakes {
            self.shared.woken.notify_one();
        }
    }

    /// Returns whether the total size of all commit buffers exceeds the soft limit. Above this limit, the oldest
    /// buffers are written to the database.
    pub fn exceeds_soft_limit(&self) -> bool {
        self.shared.exceeds(SOFT_LIMIT_FACTOR)
    }

    /// Returns whether the writer thread is so far behind that committing threads must write their own buffers.
    pub fn exceeds_hard_limit(&self) -> bool {
        self.shared.exceeds(HARD_LIMIT_FACTOR)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let stays = |member: &Arc<Member>| !Arc::ptr_eq(member, &self.member);
        let mut queues = self.shared.queues.lock();
        queues.members.retain(stays);
        queues.due.retain(stays);
        queues.dirty.retain(stays);
        drop(queues);
        self.shared.members_count.fetch_sub(1, Ordering::Relaxed);
        let buffer = self.member.buffer.lock().take();
        // Closing a database can be slow, so do it outside the lock.
        drop(buffer);
    }
}

impl Shared {
    /// Returns whether the total buffer size exceeds `factor` times the per-group limit. Always `false` if the node has
    /// only one Raft group, because only the per-group limit applies then.
    fn exceeds(&self, factor: usize) -> bool {
        self.unwritten_bytes.load(Ordering::Relaxed) > factor * self.group_bytes_max
            && self.members_count.load(Ordering::Relaxed) > 1
    }

    fn run(&self) {
        let mut written_bytes = 0;
        while let Some(jobs) = self.next_jobs() {
            for (member, write) in jobs.into_iter().zip([WriteBuffer::write_due, WriteBuffer::write_everything]) {
                let Some(member) = member else { continue };
                self.work_on(&member, |buffer| {
                    written_bytes += buffer.unwritten_bytes();
                    write(buffer)
                });
                // Do not check memtable usage after every small write, because the check queries all groups.
                if written_bytes >= self.group_bytes_max {
                    written_bytes = 0;
                    self.flush_others(&member);
                }
            }
        }
    }

    /// Blocks until there is work. Returns up to two groups to write: one whose buffer is full, and the one with the
    /// oldest buffered data. Serving both work queues prevents starvation. Returns `None` on shutdown.
    fn next_jobs(&self) -> Option<[Option<Arc<Member>>; 2]> {
        let mut queues = self.queues.lock();
        while !queues.is_closed {
            let due = queues.due.pop_front();
            let oldest = if self.exceeds(SOFT_LIMIT_FACTOR) { queues.dirty.pop_front() } else { None };
            if let Some(member) = &oldest {
                // Clear the flag before writing, so that a later commit enqueues the group again.
                member.is_dirty.store(false, Ordering::Relaxed);
            }
            if due.is_some() || oldest.is_some() {
                return Some([due, oldest]);
            }
            self.woken.wait(&mut queues);
        }
        None
    }

    /// Flushes memtables when the memtable budget is nearly exhausted. Skips `written`, the Raft group that was just
    /// written to. Flushes the other groups, largest first, until together they use at most half of the budget.
    fn flush_others(&self, written: &Arc<Member>) {
        let bytes_max = self.write_buffers.get_buffer_size();
        if self.write_buffers.get_usage() <= bytes_max / 4 * 3 {
            return;
        }
        let members = self.queues.lock().members.clone();
        let others = members.iter().filter(|member| !Arc::ptr_eq(member, written));
        let size = |member: &Member| member.buffer.lock().as_ref().map_or(0, |buffer| buffer.memtable_bytes());
        let mut others: Vec<_> = others.map(|member| (size(member), member)).collect();
        others.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let mut others_bytes: usize = others.iter().map(|(bytes, _)| bytes).sum();
        for (bytes, member) in others.into_iter().take(FLUSHES_MAX) {
            if others_bytes <= bytes_max / 2 {
                return;
            }
            self.work_on(member, |buffer| buffer.begin_flush());
            others_bytes -= bytes;
        }
    }

    fn work_on(&self, member: &Member, work: impl FnOnce(&(dyn WriteBuffer + 'static)) -> Result<(), rocksdb::Error>) {
        if let Some(Err(error)) = member.buffer.lock().as_deref().map(work) {
            let error = StateError::reported(error, &member.corruption);
            // Only log the error. The committing thread retries the write later, and will see the error then.
            tracing::error!(%error, "failed to write committed rows to the state database");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const BOUND: usize = 1000;

    /// A fake group that buffers `BOUND` bytes and reports each write on a channel.
    struct Group {
        id: usize,
        total: Arc<AtomicUsize>,
        written: Sender<(usize, &'static str)>,
    }

    impl Group {
        fn write(&self, what: &'static str) -> Result<(), rocksdb::Error> {
            self.total.fetch_sub(BOUND, Ordering::Relaxed);
            self.written.send((self.id, what)).unwrap();
            Ok(())
        }
    }

    impl WriteBuffer for Group {
        fn unwritten_bytes(&self) -> usize {
            BOUND
        }

        fn write_due(&self) -> Result<(), rocksdb::Error> {
            self.write("due")
        }

        fn write_everything(&self) -> Result<(), rocksdb::Error> {
            self.write("everything")
        }

        fn memtable_bytes(&self) -> usize {
            0
        }

        fn begin_flush(&self) -> Result<(), rocksdb::Error> {
            Ok(())
        }
    }

    fn groups(count: usize) -> (Writer, Vec<Registration>, Receiver<(usize, &'static str)>) {
        let write_buffers = WriteBufferManager::new_write_buffer_manager(1 << 20, false);
        let writer = Writer::new(BOUND, write_buffers);
        let (written, receiver) = channel();
        let group = |id| Arc::new(Group { id, total: writer.unwritten_bytes().clone(), written: written.clone() });
        let handles = (0..count).map(|id| writer.join(group(id), CorruptionSignal::default()).unwrap()).collect();
        (writer, handles, receiver)
    }

    #[test]
    fn memory_pressure_writes_only_the_oldest_rows() {
        let (writer, handles, written) = groups(6);
        for id in [3, 1, 0, 2, 4, 5] {
            writer.unwritten_bytes().fetch_add(BOUND, Ordering::Relaxed);
            handles[id].record_commit(false);
        }
        assert_eq!([written.recv().unwrap(), written.recv().unwrap()], [(3, "everything"), (1, "everything")]);
        handles[5].record_commit(true);
        assert_eq!(written.recv().unwrap(), (5, "due"));
        drop(handles);
        assert!(written.recv().is_err(), "the writer should have released all groups");
    }
}
