//! The thread that gives the databases of a node what was committed, and keeps the groups within the node's memory.
//!
//! A group has its rows written when they come to its own bound. Many groups may have too much together before any has:
//! then the rows go that have waited longest, so that a quiet group does not keep from a busy one what it has no use for.
//! The same for memtables: RocksDB flushes only the database that is being written to, whoever holds the memory.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex};
use rocksdb::WriteBufferManager;

use super::StateError;
use crate::damage::{DamageSignal, DamagedPart};

/// When all groups together have so many times the bound of one, the oldest rows are written.
const CROWDED_BOUNDS: usize = 4;
/// When they have so many times, whoever commits writes his own.
const FULL_BOUNDS: usize = 6;
/// Most flushes that are begun at once: that of a busy group waits behind them.
const FLUSHES_MAX: usize = 16;

/// What a group has in memory, as the writer sees it.
pub(super) trait Held: Send + Sync {
    /// Bytes of the rows that its database does not have.
    fn unwritten_bytes(&self) -> usize;
    /// Writes those of them that have come to the group's bound.
    fn write_due(&self) -> Result<(), rocksdb::Error>;
    /// Writes all of them.
    fn write_everything(&self) -> Result<(), rocksdb::Error>;
    /// Bytes of the memtables that are not being flushed.
    fn memtable_bytes(&self) -> usize;
    /// Has them flushed, without waiting for it.
    fn begin_flush(&self) -> Result<(), rocksdb::Error>;
}

/// One for a node. Its thread begins with the first group, and ends when this is dropped.
pub(super) struct Writer {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    group_bytes_max: usize,
    /// Of all groups; they count it themselves.
    unwritten_bytes: Arc<AtomicUsize>,
    members_count: AtomicUsize,
    write_buffers: WriteBufferManager,
    lines: Mutex<Lines>,
    woken: Condvar,
}

/// A group stands at most once in each.
#[derive(Default)]
struct Lines {
    members: Vec<Arc<Member>>,
    /// Those whose rows have come to their bound.
    due: VecDeque<Arc<Member>>,
    /// Those that may have unwritten rows, in the order in which they began to.
    holding: VecDeque<Arc<Member>>,
    is_closed: bool,
}

struct Member {
    /// Locked while the thread works on it. None once the group has left.
    held: Mutex<Option<Arc<dyn Held>>>,
    is_holding: AtomicBool,
    damage: DamageSignal,
}

/// A group's place with the writer. Once it is dropped, the thread does not use the group's database any more.
pub(super) struct Seat {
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
            lines: Mutex::default(),
            woken: Condvar::new(),
        };
        Writer { shared: Arc::new(shared), thread: Mutex::new(None) }
    }

    /// Where the groups count their unwritten rows.
    pub fn unwritten_bytes(&self) -> &Arc<AtomicUsize> {
        &self.shared.unwritten_bytes
    }

    /// How many groups there are.
    pub fn members_count(&self) -> usize {
        self.shared.members_count.load(Ordering::Relaxed)
    }

    pub fn join(&self, held: Arc<dyn Held>, damage: DamageSignal) -> io::Result<Seat> {
        let mut thread = self.thread.lock();
        if thread.is_none() {
            let shared = self.shared.clone();
            *thread = Some(std::thread::Builder::new().name("state-writer".to_owned()).spawn(move || shared.run())?);
        }
        let member = Arc::new(Member { held: Mutex::new(Some(held)), is_holding: AtomicBool::new(false), damage });
        self.shared.lines.lock().members.push(member.clone());
        self.shared.members_count.fetch_add(1, Ordering::Relaxed);
        Ok(Seat { shared: self.shared.clone(), member })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.lines.lock().is_closed = true;
        self.shared.woken.notify_one();
        if self.thread.get_mut().take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that writes committed rows has panicked");
        }
    }
}

impl Seat {
    /// Tells of a commit, and whether the group's rows have come to their bound by it.
    pub fn note_commit(&self, is_due: bool) {
        let wakes = is_due || self.is_crowded();
        if !wakes && self.member.is_holding.load(Ordering::Relaxed) {
            return;
        }
        let mut lines = self.shared.lines.lock();
        if !self.member.is_holding.swap(true, Ordering::Relaxed) {
            lines.holding.push_back(self.member.clone());
        }
        if is_due && !lines.due.iter().any(|member| Arc::ptr_eq(member, &self.member)) {
            lines.due.push_back(self.member.clone());
        }
        drop(lines);
        if wakes {
            self.shared.woken.notify_one();
        }
    }

    /// True while rows are written because all groups together have too many.
    pub fn is_crowded(&self) -> bool {
        self.shared.exceeds(CROWDED_BOUNDS)
    }

    /// True if the thread does not keep up with that.
    pub fn is_full(&self) -> bool {
        self.shared.exceeds(FULL_BOUNDS)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let stays = |member: &Arc<Member>| !Arc::ptr_eq(member, &self.member);
        let mut lines = self.shared.lines.lock();
        lines.members.retain(stays);
        lines.due.retain(stays);
        lines.holding.retain(stays);
        drop(lines);
        self.shared.members_count.fetch_sub(1, Ordering::Relaxed);
        let held = self.member.held.lock().take();
        // Closing a database may take a while: not under the lock.
        drop(held);
    }
}

impl Shared {
    /// A group that is alone has no bound but its own.
    fn exceeds(&self, bounds: usize) -> bool {
        self.unwritten_bytes.load(Ordering::Relaxed) > bounds * self.group_bytes_max
            && self.members_count.load(Ordering::Relaxed) > 1
    }

    fn run(&self) {
        let mut written_bytes = 0;
        while let Some(turn) = self.next_turn() {
            for (member, write) in turn.into_iter().zip([Held::write_due, Held::write_everything]) {
                let Some(member) = member else { continue };
                self.work_on(&member, |held| {
                    written_bytes += held.unwritten_bytes();
                    write(held)
                });
                // Not after every small write: all groups are asked.
                if written_bytes >= self.group_bytes_max {
                    written_bytes = 0;
                    self.make_room_for(&member);
                }
            }
        }
    }

    /// Waits for work, and takes from both lines, so that neither starves the other: one that is due, and the one with the
    /// oldest rows. None at the end.
    fn next_turn(&self) -> Option<[Option<Arc<Member>>; 2]> {
        let mut lines = self.lines.lock();
        while !lines.is_closed {
            let due = lines.due.pop_front();
            let oldest = if self.exceeds(CROWDED_BOUNDS) { lines.holding.pop_front() } else { None };
            if let Some(member) = &oldest {
                // Before it is written: what it commits later puts it in line again.
                member.is_holding.store(false, Ordering::Relaxed);
            }
            if due.is_some() || oldest.is_some() {
                return Some([due, oldest]);
            }
            self.woken.wait(&mut lines);
        }
        None
    }

    /// Where memory for memtables runs short, flushes the largest of the other groups' until these have half of it.
    fn make_room_for(&self, written: &Arc<Member>) {
        let bytes_max = self.write_buffers.get_buffer_size();
        if self.write_buffers.get_usage() <= bytes_max / 4 * 3 {
            return;
        }
        let members = self.lines.lock().members.clone();
        let others = members.iter().filter(|member| !Arc::ptr_eq(member, written));
        let size = |member: &Member| member.held.lock().as_ref().map_or(0, |held| held.memtable_bytes());
        let mut others: Vec<_> = others.map(|member| (size(member), member)).collect();
        others.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let mut others_bytes: usize = others.iter().map(|(bytes, _)| bytes).sum();
        for (bytes, member) in others.into_iter().take(FLUSHES_MAX) {
            if others_bytes <= bytes_max / 2 {
                return;
            }
            self.work_on(member, |held| held.begin_flush());
            others_bytes -= bytes;
        }
    }

    fn work_on(&self, member: &Member, work: impl FnOnce(&(dyn Held + 'static)) -> Result<(), rocksdb::Error>) {
        if let Some(Err(error)) = member.held.lock().as_deref().map(work) {
            let error = StateError::from(error);
            // Whoever commits tries again, and fails.
            tracing::error!(%error, "committed rows were not written");
            if error.is_damage() {
                member.damage.report(DamagedPart::State, &error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    const BOUND: usize = 1000;

    /// Has one bound of rows, and tells when they are written.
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

    impl Held for Group {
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

    fn groups(count: usize) -> (Writer, Vec<Seat>, Receiver<(usize, &'static str)>) {
        let write_buffers = WriteBufferManager::new_write_buffer_manager(1 << 20, false);
        let writer = Writer::new(BOUND, write_buffers);
        let (written, receiver) = channel();
        let group = |id| Arc::new(Group { id, total: writer.unwritten_bytes().clone(), written: written.clone() });
        let seats = (0..count).map(|id| writer.join(group(id), DamageSignal::default()).unwrap()).collect();
        (writer, seats, receiver)
    }

    #[test]
    fn when_all_have_too_much_the_oldest_rows_are_written_and_no_others() {
        let (writer, seats, written) = groups(6);
        for id in [3, 1, 0, 2, 4, 5] {
            writer.unwritten_bytes().fetch_add(BOUND, Ordering::Relaxed);
            seats[id].note_commit(false);
        }
        assert_eq!([written.recv().unwrap(), written.recv().unwrap()], [(3, "everything"), (1, "everything")]);
        seats[5].note_commit(true);
        assert_eq!(written.recv().unwrap(), (5, "due"));
        drop(seats);
        assert!(written.recv().is_err(), "the writer holds on to no group");
    }
}
