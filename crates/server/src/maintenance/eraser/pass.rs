//! One erasure of all the files on a node.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::maintenance::erasure::{self, ErasureError};
use dwell_consensus::runtime::blocking;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId};
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_storage::data_directory::{DataDirectory, ErasureRecord};
use dwell_storage::log::GroupLogs;
use dwell_storage::state::{FileErasureError, StateResources};
use futures::future::join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::namespaces::cluster_view::ClusterView;

/// The number of replicas that ask their leaders for the log position at once.
const CATCHING_UP_MAX: usize = 128;
/// The time to wait for replicas that are being started or removed.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
const SETTLE_INTERVAL: Duration = Duration::from_millis(100);

/// A failure that affects all replicas. It is only displayed.
type NodeError = Box<dyn Error + Send + Sync>;

/// Everything on a node that can hold deleted data.
pub struct NodeFiles {
    pub directory: DataDirectory,
    pub logs: Arc<dyn GroupLogs>,
    pub databases: StateResources,
    pub cluster_view: ClusterView,
    /// Returns the running replica of a namespace other than `default`.
    pub replica: Box<dyn Fn(GroupId) -> Option<Group> + Send + Sync>,
}

/// The next step of a pass for one replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    CatchUp,
    Rewrite,
    Release,
    Done,
}

/// An erasure of everything that was deleted before it started. It can take several attempts, none of which repeats
/// finished work.
pub(super) struct Pass {
    pub record: ErasureRecord,
    pub started: Instant,
    /// The node's number of installed snapshots when the replicas had caught up.
    pub snapshots_installed: u64,
    /// The time from which erasing matters more than an archive without gaps.
    archive_deadline: Instant,
    steps: BTreeMap<GroupId, Step>,
    /// The last log file that can hold deleted data, or `None` if the current one can.
    sealed: Option<u64>,
    /// Whether the sealed files have been rewritten since a replica last purged its log.
    is_log_rewritten: bool,
}

impl Pass {
    /// Starts a pass that keeps unarchived log entries for `archive_patience`.
    pub fn new(record: ErasureRecord, archive_patience: Duration) -> Pass {
        let started = Instant::now();
        let archive_deadline = started + archive_patience;
        Pass {
            record,
            started,
            snapshots_installed: 0,
            archive_deadline,
            steps: BTreeMap::new(),
            sealed: None,
            is_log_rewritten: false,
        }
    }

    /// Erases as much as possible, and describes each place in which deleted data may remain.
    pub async fn attempt(&mut self, files: &NodeFiles) -> Vec<String> {
        let mut problems = Vec::new();
        if let Err(error) = self.erase(files, &mut problems).await {
            problems.push(error.to_string());
        }
        problems
    }

    async fn erase(&mut self, files: &NodeFiles, problems: &mut Vec<String>) -> Result<(), NodeError> {
        for id in files.settled().await? {
            self.steps.entry(id).or_insert(Step::CatchUp);
        }
        let mut failures = self.catch_up(files).await;
        self.snapshots_installed = files.databases.snapshots_installed();
        // The entries with deleted bodies have all arrived, so they are in the sealed files.
        self.seal(files).await?;
        let more = self.erase_replicas(files).await;
        failures.extend(more);
        let stored = files.stored()?;
        for (id, error) in failures {
            if stored.contains(&id) {
                problems.push(format!("{}: {error}", files.describe(id)));
            } else {
                // A replica that has been removed in the meantime is left only in the log's files.
                self.steps.remove(&id);
                self.sealed = None;
            }
        }
        let sealed = self.seal(files).await?;
        if !self.is_log_rewritten {
            let logs = files.logs.clone();
            blocking::offload(move || logs.rewrite(sealed)).await??;
            self.is_log_rewritten = true;
        }
        // Quarantined files can hold the only copy of live messages, so the decision is the operator's.
        for path in blocking::in_place(|| files.directory.quarantined())? {
            problems.push(format!("{} is quarantined; delete it once it is no longer needed", path.display()));
        }
        let replicas = files.directory.replicas();
        for origin in blocking::in_place(|| replicas.restored())? {
            problems.push(format!("{} belongs to an unfinished restore", replicas.restored_path(origin).display()));
        }
        if problems.is_empty() {
            blocking::in_place(|| files.directory.write_last_erasure(self.record))?;
        }
        Ok(())
    }

    async fn catch_up(&mut self, files: &NodeFiles) -> Vec<(GroupId, ErasureError)> {
        let behind = self.replicas_at(Step::CatchUp);
        let mut failures = Vec::new();
        for ids in behind.chunks(CATCHING_UP_MAX) {
            let waits: Vec<_> = ids.iter().map(|id| files.run_on(*id, erasure::catch_up)).collect();
            let results = join_all(waits).await;
            for (id, result) in ids.iter().zip(results) {
                match result {
                    Ok(()) => {
                        self.steps.insert(*id, Step::Rewrite);
                        self.sealed = None;
                    }
                    Err(error) => failures.push((*id, error)),
                }
            }
        }
        failures
    }

    async fn erase_replicas(&mut self, files: &NodeFiles) -> Vec<(GroupId, ErasureError)> {
        let mut failures = Vec::new();
        for id in self.replicas_at(Step::Rewrite) {
            match files.run_on(id, erasure::rewrite).await {
                Ok(()) => self.steps.extend([(id, Step::Release)]),
                Err(error) => failures.push((id, error)),
            }
        }
        let since = Instant::now();
        let archive_deadline = self.archive_deadline;
        for id in self.replicas_at(Step::Release) {
            match files.run_on(id, move |group| erasure::release(group, since, archive_deadline)).await {
                Ok(()) => {
                    self.steps.insert(id, Step::Done);
                    self.is_log_rewritten = false;
                }
                Err(error) => {
                    if matches!(error, ErasureError::Files(FileErasureError::Replaced)) {
                        self.steps.insert(id, Step::CatchUp);
                    }
                    failures.push((id, error));
                }
            }
        }
        failures
    }

    /// Returns the last log file that can hold deleted data, after starting a new file if necessary.
    async fn seal(&mut self, files: &NodeFiles) -> Result<u64, NodeError> {
        if let Some(sealed) = self.sealed {
            return Ok(sealed);
        }
        let logs = files.logs.clone();
        let sealed = blocking::offload(move || logs.seal()).await??;
        self.sealed = Some(sealed);
        self.is_log_rewritten = false;
        Ok(sealed)
    }

    fn replicas_at(&self, step: Step) -> Vec<GroupId> {
        self.steps.iter().filter(|(_, next)| **next == step).map(|(id, _)| *id).collect()
    }
}

impl NodeFiles {
    /// Returns the groups that have data on this node, after giving their replicas time to start or to be removed.
    async fn settled(&self) -> Result<BTreeSet<GroupId>, NodeError> {
        let started = Instant::now();
        self.cluster_view.refresh().await;
        loop {
            let stored = self.stored()?;
            if started.elapsed() >= SETTLE_TIMEOUT || stored.iter().all(|id| self.group(*id).is_some()) {
                return Ok(stored);
            }
            sleep(SETTLE_INTERVAL).await;
        }
    }

    fn stored(&self) -> Result<BTreeSet<GroupId>, NodeError> {
        let mut stored = blocking::in_place(|| self.directory.replicas().list())?;
        for id in self.logs.groups() {
            if self.logs.extent(id)?.last.is_some() {
                stored.insert(id);
            }
        }
        Ok(stored)
    }

    /// Returns a replica that is running and is not about to be removed.
    fn group(&self, id: GroupId) -> Option<Group> {
        let system = self.cluster_view.system();
        let catalog = self.cluster_view.catalog();
        if id == DEFAULT_GROUP {
            return Some(system.clone());
        }
        let is_assigned = catalog.by_group_id(id).is_some_and(|record| record.is_on(system.node_id));
        (self.replica)(id).filter(|_| is_assigned)
    }

    /// Runs `task` among a replica's own tasks, so that it cannot delay the replica's removal.
    async fn run_on<F>(&self, id: GroupId, task: impl FnOnce(Group) -> F) -> Result<(), ErasureError>
    where
        F: Future<Output = Result<(), ErasureError>> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        {
            let group = self.group(id).ok_or(ErasureError::Stopped)?;
            let task = task(group.clone());
            group.spawn(async move { drop(sender.send(task.await)) });
        }
        receiver.await.unwrap_or(Err(ErasureError::Stopped))
    }

    fn describe(&self, id: GroupId) -> String {
        match self.cluster_view.catalog().by_group_id(id) {
            Some(record) => format!("namespace `{}`", record.name),
            None if id == DEFAULT_GROUP => format!("namespace `{DEFAULT_NAMESPACE}`"),
            None => format!("group {id}"),
        }
    }
}
