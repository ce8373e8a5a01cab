//! One erasure of all the files on a node.

use std::collections::BTreeSet;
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
    pub cluster_view: ClusterView,
    /// Returns the running replica of a namespace other than `default`.
    pub replica: Box<dyn Fn(GroupId) -> Option<Group> + Send + Sync>,
}

/// An erasure of everything that was deleted before it started. It can take several attempts.
pub(super) struct Pass {
    pub record: ErasureRecord,
    pub started: Instant,
    /// The replicas that later attempts skip.
    erased: BTreeSet<GroupId>,
}

impl Pass {
    pub fn new(record: ErasureRecord) -> Pass {
        Pass { record, started: Instant::now(), erased: BTreeSet::new() }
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
        let remaining = Vec::from_iter(&files.settled().await? - &self.erased);
        let (mut current, mut failures) = (Vec::new(), Vec::new());
        for ids in remaining.chunks(CATCHING_UP_MAX) {
            let waits: Vec<_> = ids.iter().map(|id| files.run_on(*id, erasure::catch_up)).collect();
            let results = join_all(waits).await;
            for (id, result) in ids.iter().zip(results) {
                match result {
                    Ok(()) => current.push(*id),
                    Err(error) => failures.push((*id, error)),
                }
            }
        }
        // The entries with deleted bodies have all arrived, so they are in the sealed files.
        let logs = files.logs.clone();
        let sealed = blocking::offload(move || logs.seal()).await??;
        for id in current {
            match files.run_on(id, erasure::erase).await {
                Ok(()) => self.erased.extend([id]),
                Err(error) => failures.push((id, error)),
            }
        }
        // A replica that has been removed in the meantime is left only in the log's files.
        let stored = files.stored()?;
        failures.retain(|(id, _)| stored.contains(id));
        problems.extend(failures.iter().map(|(id, error)| format!("{}: {error}", files.describe(*id))));
        let logs = files.logs.clone();
        blocking::offload(move || logs.rewrite(sealed)).await??;
        // Quarantined files can hold the only copy of live messages, so the decision is the operator's.
        for path in blocking::in_place(|| files.directory.quarantined())? {
            problems.push(format!("{} is quarantined; delete it once it is no longer needed", path.display()));
        }
        if problems.is_empty() {
            blocking::in_place(|| files.directory.write_last_erasure(self.record))?;
        }
        Ok(())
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
        let (system, catalog) = (self.cluster_view.system(), self.cluster_view.catalog());
        if id == DEFAULT_GROUP {
            return Some(system.clone());
        }
        let is_assigned = catalog.by_group_id(id).is_some_and(|record| record.is_on(system.node_id));
        (self.replica)(id).filter(|_| is_assigned)
    }

    /// Runs `task` among a replica's own tasks, so that it cannot delay the replica's removal.
    async fn run_on<F>(&self, id: GroupId, task: fn(Group) -> F) -> Result<(), ErasureError>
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
