//! A simulated disk for Raft logs. The disk can lose unsynced writes, slow down, fail or fill up.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_storage::log::{CacheBudget, Extent, GroupLogs, LogEntry, LogError, Written};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;

/// A node's simulated disk, which survives restarts. [`Disk::open`] is called each time the node starts.
#[derive(Clone)]
pub struct Disk {
    state: Arc<Mutex<DiskState>>,
}

/// The latency and failure modes of a disk.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Behaviour {
    /// The minimum and maximum duration of a sync.
    pub sync: (Duration, Duration),
    /// Whether every write fails, as on a broken or full disk.
    pub fails: bool,
    /// Whether the disk acknowledges syncs without performing them. Used to verify that the checkers detect data loss.
    pub lies: bool,
}

impl Default for Behaviour {
    fn default() -> Behaviour {
        Behaviour { sync: (Duration::from_micros(200), Duration::from_millis(3)), fails: false, lies: false }
    }
}

struct DiskState {
    random: StdRng,
    behaviour: Behaviour,
    /// The data that survives a crash.
    synced: Groups,
    /// The writes since the last sync, oldest first.
    unsynced: VecDeque<Change>,
    /// The synced contents of the original disk, saved while an empty disk temporarily replaces it.
    aside: Option<Groups>,
}

type Groups = BTreeMap<u64, GroupLog>;

/// The log of one Raft group.
#[derive(Clone, Default)]
struct GroupLog {
    purged: Option<(u64, Bytes)>,
    entries: BTreeMap<u64, LogEntry>,
    values: BTreeMap<Vec<u8>, Bytes>,
    /// A backup of the Raft vote. Unlike the original in `values`, it survives when the log is erased.
    vote: Option<Bytes>,
}

#[derive(Clone)]
struct Change {
    group: u64,
    kind: ChangeKind,
}

#[derive(Clone)]
enum ChangeKind {
    Append(Vec<LogEntry>),
    Truncate(u64),
    Purge(u64, Bytes),
    Put(Vec<u8>, Bytes),
    PutVote(Vec<u8>, Bytes),
    ForgetVote,
    Erase,
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(seed: u64) -> Disk {
        let random = StdRng::seed_from_u64(seed);
        let state = DiskState {
            random,
            behaviour: Behaviour::default(),
            synced: Groups::new(),
            unsynced: VecDeque::new(),
            aside: None,
        };
        Disk { state: Arc::new(Mutex::new(state)) }
    }

    /// Sets the disk's behavior for future writes.
    pub fn set(&self, behaviour: Behaviour) {
        self.state.lock().behaviour = behaviour;
    }

    /// Returns the disk's current behavior.
    pub fn behaviour(&self) -> Behaviour {
        self.state.lock().behaviour
    }

    /// Simulates a crash or power loss. Only a random prefix of the unsynced writes survives.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        let state = &mut *state;
        let survive = match state.behaviour.lies {
            true => 0,
            false => state.random.random_range(0..=state.unsynced.len()),
        };
        for change in state.unsynced.drain(..).take(survive) {
            apply(&mut state.synced, change);
        }
        state.unsynced.clear();
    }

    /// Replaces the disk with an empty one. Call this after a crash.
    pub fn detach(&self) {
        let mut state = self.state.lock();
        let synced = std::mem::take(&mut state.synced);
        state.aside.get_or_insert(synced);
    }

    /// Restores the detached disk. Call this after a crash.
    pub fn reattach(&self) {
        let mut state = self.state.lock();
        if let Some(aside) = state.aside.take() {
            state.synced = aside;
        }
    }

    /// Deletes the logs of all Raft groups, but keeps the backup copy of each group's vote. The node must be stopped.
    pub fn lose_log(&self) {
        for log in self.state.lock().synced.values_mut() {
            *log = GroupLog { vote: log.vote.take(), ..GroupLog::default() };
        }
    }

    /// Deletes the backup copy of each Raft group's vote, but keeps the logs. The node must be stopped.
    pub fn lose_votes(&self) {
        self.state.lock().synced.values_mut().for_each(|log| log.vote = None);
    }

    /// Opens the logs for a newly started process. Must be called on that process's runtime.
    pub fn open(&self) -> Arc<dyn GroupLogs> {
        let current = self.state.lock().synced.clone();
        let shared = Arc::new(Shared {
            disk: self.clone(),
            view: Mutex::new(View { current, requests: VecDeque::new(), failure: None }),
            queued: Notify::new(),
        });
        tokio::spawn(write(Arc::downgrade(&shared)));
        // The cache is small so that older entries have to be read from the disk.
        Arc::new(SimulatedLogs { shared, cache_budget: Arc::new(CacheBudget::new(16 << 10)) })
    }
}

/// The Raft logs opened by one simulated process.
struct SimulatedLogs {
    shared: Arc<Shared>,
    cache_budget: Arc<CacheBudget>,
}

struct Shared {
    disk: Disk,
    view: Mutex<View>,
    queued: Notify,
}

/// The process's view of the logs, which includes its unsynced writes.
struct View {
    current: Groups,
    requests: VecDeque<Request>,
    failure: Option<LogError>,
}

struct Request {
    change: Change,
    written: Option<Written>,
}

/// Syncs queued writes until the process exits.
async fn write(shared: std::sync::Weak<Shared>) {
    loop {
        let Some(alive) = shared.upgrade() else { return };
        let requests = std::mem::take(&mut alive.view.lock().requests);
        // As in the real log, sync only if a caller is waiting for one of these writes. Otherwise, the writes stay
        // buffered until the next sync.
        if !requests.iter().any(|request| request.written.is_some()) {
            alive.view.lock().requests = requests;
            alive.queued.notified().await;
            continue;
        }
        let (sync, fails, lies) = {
            let mut state = alive.disk.state.lock();
            let Behaviour { sync, fails, lies } = state.behaviour;
            let sync = state.random.random_range(sync.0..=sync.1);
            state.unsynced.extend(requests.iter().map(|request| request.change.clone()));
            (sync, fails, lies)
        };
        if !lies {
            tokio::time::sleep(sync).await;
        }
        if fails {
            let error = LogError::Failed("simulated disk write failure".to_owned());
            let waiting = {
                let mut view = alive.view.lock();
                view.failure = Some(error.clone());
                std::mem::take(&mut view.requests)
            };
            requests.into_iter().chain(waiting).filter_map(|request| request.written).for_each(|written| {
                written(Err(error.clone()));
            });
            return;
        }
        if !lies {
            let mut state = alive.disk.state.lock();
            let state = &mut *state;
            state.unsynced.drain(..).for_each(|change| apply(&mut state.synced, change));
        }
        requests.into_iter().filter_map(|request| request.written).for_each(|written| written(Ok(())));
    }
}

fn apply(groups: &mut Groups, change: Change) {
    let log = groups.entry(change.group).or_default();
    match change.kind {
        ChangeKind::Append(entries) => {
            let Some(first) = entries.first().map(LogEntry::index) else { return };
            log.entries.split_off(&first);
            log.entries.extend(entries.into_iter().map(|entry| (entry.index(), entry)));
        }
        ChangeKind::Truncate(index) => drop(log.entries.split_off(&index)),
        ChangeKind::Purge(index, note) => {
            if log.purged.as_ref().is_none_or(|(purged, _)| index > *purged) {
                log.entries = log.entries.split_off(&(index + 1));
                log.purged = Some((index, note));
            }
        }
        ChangeKind::Put(key, value) => drop(log.values.insert(key, value)),
        ChangeKind::PutVote(key, vote) => {
            log.vote = Some(vote.clone());
            log.values.insert(key, vote);
        }
        ChangeKind::ForgetVote => log.vote = None,
        ChangeKind::Erase => *log = GroupLog { vote: log.vote.take(), ..GroupLog::default() },
    }
}

impl SimulatedLogs {
    fn push(&self, group: u64, kind: ChangeKind, written: Option<Written>) -> Result<(), LogError> {
        let mut view = self.shared.view.lock();
        if let Some(failure) = &view.failure {
            return Err(failure.clone());
        }
        let change = Change { group, kind };
        apply(&mut view.current, change.clone());
        view.requests.push_back(Request { change, written });
        drop(view);
        self.shared.queued.notify_one();
        Ok(())
    }

    fn with_log<V>(&self, group: u64, read: impl FnOnce(&GroupLog) -> V) -> V {
        read(self.shared.view.lock().current.entry(group).or_default())
    }
}

impl GroupLogs for SimulatedLogs {
    fn cache_budget(&self) -> Arc<CacheBudget> {
        self.cache_budget.clone()
    }

    fn failed(&self) -> BoxFuture<'_, LogError> {
        // A simulated log fails only in a write, which stops Raft.
        Box::pin(std::future::pending())
    }

    fn used_bytes(&self) -> u64 {
        let view = self.shared.view.lock();
        view.current.values().flat_map(|log| log.entries.values()).map(|entry| entry.payload().len() as u64).sum()
    }

    fn idle_bytes(&self) -> u64 {
        1 << 20
    }

    fn cleanup_bytes(&self) -> u64 {
        0
    }

    fn groups(&self) -> Vec<u64> {
        let view = self.shared.view.lock();
        view.current.iter().filter(|(_, log)| !log.values.is_empty()).map(|(group, _)| *group).collect()
    }

    fn extent(&self, group: u64) -> Result<Extent, LogError> {
        Ok(self.with_log(group, |log| Extent {
            purged: log.purged.clone(),
            last: log.entries.last_key_value().map(|(index, _)| *index),
        }))
    }

    fn append(&self, group: u64, entries: Vec<LogEntry>, written: Written) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move { self.push(group, ChangeKind::Append(entries), Some(written)) })
    }

    fn truncate(&self, group: u64, index: u64, written: Written) -> Result<(), LogError> {
        self.push(group, ChangeKind::Truncate(index), Some(written))
    }

    fn purge(&self, group: u64, index: u64, note: Bytes) -> Result<(), LogError> {
        self.push(group, ChangeKind::Purge(index, note), None)
    }

    fn clean(&self, _: u64) -> Result<(), LogError> {
        Ok(())
    }

    fn erase(&self, group: u64, written: Written) -> Result<(), LogError> {
        self.push(group, ChangeKind::Erase, Some(written))
    }

    fn forget_vote(&self, group: u64) -> Result<(), LogError> {
        self.push(group, ChangeKind::ForgetVote, Some(Box::new(|_| {})))
    }

    fn put(&self, group: u64, key: &[u8], value: Bytes, written: Written) -> Result<(), LogError> {
        self.push(group, ChangeKind::Put(key.to_vec(), value), Some(written))
    }

    fn put_vote(&self, group: u64, key: &[u8], vote: Bytes, written: Written) -> Result<(), LogError> {
        let repairs_copy = self.with_log(group, |log| log.vote.is_none() && log.values.get(key) == Some(&vote));
        let change = ChangeKind::PutVote(key.to_vec(), vote);
        if !repairs_copy {
            return self.push(group, change, Some(written));
        }
        // Complete this write synchronously, because the writer task may be unable to run. The log store blocks the
        // node's only thread while recreating a missing backup of the Raft vote.
        self.push(group, change.clone(), None)?;
        apply(&mut self.shared.disk.state.lock().synced, Change { group, kind: change });
        written(Ok(()));
        Ok(())
    }

    fn vote_copies(&self, group: u64) -> Result<Option<Vec<Bytes>>, LogError> {
        Ok(Some(self.with_log(group, |log| log.vote.clone().map_or_else(Vec::new, |vote| vec![vote; 2]))))
    }

    fn put_lazily(&self, group: u64, key: &[u8], value: Bytes) -> Result<(), LogError> {
        self.push(group, ChangeKind::Put(key.to_vec(), value), None)
    }

    fn get(&self, group: u64, key: &[u8]) -> Result<Option<Bytes>, LogError> {
        Ok(self.with_log(group, |log| log.values.get(key).cloned()))
    }

    fn read(&self, group: u64, range: Range<u64>, bytes_max: usize) -> BoxFuture<'_, Result<Vec<LogEntry>, LogError>> {
        let entries = self.with_log(group, |log| {
            let mut bytes = 0;
            let mut found = Vec::new();
            for (_, entry) in log.entries.range(range) {
                bytes += entry.payload().len();
                if bytes > bytes_max && !found.is_empty() {
                    break;
                }
                found.push(entry.clone());
            }
            found
        });
        Box::pin(async move { Ok(entries) })
    }
}
