//! Starts the replicas that the catalog places on this node, and removes the others with their files.
//!
//! # To ensure correctness
//!
//! After a crash the node's catalog may be older than what it had acted on. By that it starts what it has files of, and nothing else:
//! files are made or removed only once the catalog has been the leader's. A replica's directory is there only while its log is whole: it
//! is made after the log was emptied, and condemned before that. One that is damaged is given up only when another node leads its
//! group: until then its log may be all that there is of something that was confirmed.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::blocking;
use dwell_consensus::group::{Consistency, Group, GroupError};
use dwell_consensus::options::RaftOptions;
use dwell_consensus::peer::Groups;
use dwell_consensus::recovery::RecoveryGate;
use dwell_consensus::replica::ReplicaOptions;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::{Catalog, Founder, NamespaceRecord};
use dwell_storage::damage::DamagedPart;
use dwell_storage::log::{GroupLogs, LogError};
use dwell_storage::replicas::ReplicaDirectories;
use dwell_storage::state::{StateError, StateResources, StateStore};
use prometheus::Registry;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tracing::Instrument as _;

use crate::api;
use crate::hub::Hub;
use crate::metrics::{HubMetrics, PublishMetrics};
use crate::namespace::Namespace;
use crate::replicas::{Replica, Replicas};
use crate::services::{Backups, Services};

/// Replicas that are opened at a time: each waits for the disk.
const STARTS_AT_ONCE: usize = 8;
/// After a start or a removal that failed.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a damaged replica waits for word of a leader, each time.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);
/// How often a leader counts what its queues hold, while entries are applied.
const USAGE_INTERVAL: Duration = Duration::from_millis(100);

/// Why a replica was not started, or not removed.
#[derive(Debug, thiserror::Error)]
enum HostError {
    #[error("its directory: {0}")]
    Directory(#[from] io::Error),
    #[error("its log: {0}")]
    Log(#[from] LogError),
    #[error("its state: {0}")]
    State(#[from] StateError),
    #[error("its state is damaged, and no other node leads the namespace: its files are left as they are")]
    Damaged,
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error("its metrics: {0}")]
    Metrics(#[from] prometheus::Error),
}

/// What all replicas of a node are made of.
pub struct Host {
    /// The system group's.
    pub services: Services,
    /// The same.
    pub backups: Backups,
    /// Where those go that run.
    pub replicas: Replicas,
    /// The same, for peers.
    pub groups: Groups,
    /// The node's log.
    pub logs: Arc<dyn GroupLogs>,
    /// The memory and the threads of its states.
    pub resources: StateResources,
    /// Where they are.
    pub directories: ReplicaDirectories,
    /// Elections, snapshots.
    pub raft: RaftOptions,
    /// Largest request of a client.
    pub request_bytes_max: usize,
}

/// Something to be done with one group.
enum Job {
    Start(Arc<NamespaceRecord>),
    Remove,
}

impl Host {
    /// Runs until the Raft of a replica has stopped by itself, or the replicas' directory cannot be read, and says why.
    pub async fn run(self) -> String {
        let host = Arc::new(self);
        let overview = &host.services.overview;
        let (mut stored, condemned) =
            match host.directories.list().and_then(|all| Ok((all, host.directories.condemned()?))) {
                Ok((all, condemned)) => (BTreeSet::from_iter(all), condemned),
                Err(error) => return format!("reading the directory of the groups: {error}"),
            };
        stored.remove(&DEFAULT_GROUP);
        for group_id in condemned {
            if let Err(error) = host.erase(group_id).await {
                tracing::warn!(group_id, %error, "what is left of a replica was not removed");
            }
        }
        let (failures, mut failed) = mpsc::channel(1);
        let starts = Arc::new(Semaphore::new(STARTS_AT_ONCE));
        let (mut jobs, mut busy, mut is_current) = (JoinSet::new(), BTreeSet::new(), false);
        let mut catalogs = overview.catalogs();
        let mut catalog = overview.catalog();
        loop {
            let before = std::mem::replace(&mut catalog, catalogs.borrow_and_update().clone());
            // Of replicas that were moved away nothing else is left.
            let had = before.namespaces().map(|record| record.group_id);
            for group_id in had.filter(|group_id| catalog.is_deleted(*group_id) && !stored.contains(group_id)) {
                if let Err(error) = host.logs.forget_vote(group_id) {
                    tracing::warn!(group_id, %error, "the vote in a group that was deleted is kept");
                }
            }
            for (group_id, job) in host.jobs(&catalog, &stored, is_current) {
                if busy.insert(group_id) {
                    let span = tracing::info_span!("replica", group_id);
                    jobs.spawn(host.clone().work(group_id, job, starts.clone(), failures.clone()).instrument(span));
                }
            }
            let has_any = !stored.is_empty() || catalog.namespaces().next().is_some();
            tokio::select! {
                biased;
                Some(failure) = failed.recv() => return failure,
                Some(done) = jobs.join_next() => match done {
                    Ok((group_id, is_stored)) => {
                        busy.remove(&group_id);
                        if is_stored { stored.insert(group_id) } else { stored.remove(&group_id) };
                    }
                    Err(error) => return format!("starting or removing a replica: {error}"),
                },
                _ = catalogs.changed() => {}
                current = overview.current(), if has_any && !is_current => is_current = current.is_some(),
            }
        }
    }

    /// What is to be done, of a node with files of the groups `stored`.
    fn jobs(&self, catalog: &Catalog, stored: &BTreeSet<GroupId>, is_current: bool) -> Vec<(GroupId, Job)> {
        let node_id = self.services.group.node_id;
        let starts = catalog.namespaces().filter(|record| {
            let may_start = is_current || stored.contains(&record.group_id);
            record.is_on(node_id) && may_start && self.replicas.get(record.group_id).is_none()
        });
        let is_elsewhere = |group_id| catalog.of_group(group_id).is_some_and(|record| !record.is_on(node_id));
        let removals = stored.iter().filter(|id| is_current && (catalog.is_deleted(**id) || is_elsewhere(**id)));
        let starts = starts.map(|record| (record.group_id, Job::Start(record.clone())));
        starts.chain(removals.map(|group_id| (*group_id, Job::Remove))).collect()
    }

    /// Answers the group, and whether it has files afterwards.
    async fn work(
        self: Arc<Self>,
        group_id: GroupId,
        job: Job,
        starts: Arc<Semaphore>,
        failures: mpsc::Sender<String>,
    ) -> (GroupId, bool) {
        let (what, outcome) = match job {
            Job::Start(record) => {
                let _turn = starts.acquire().await;
                ("started", self.start(&record, failures).await)
            }
            Job::Remove => ("removed", self.remove(group_id).await),
        };
        if let Err(error) = outcome {
            tracing::error!(%error, "a replica was not {what}: it is tried again");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        (group_id, self.directories.exists(group_id).unwrap_or(true))
    }

    async fn start(
        self: &Arc<Self>,
        record: &NamespaceRecord,
        failures: mpsc::Sender<String>,
    ) -> Result<(), HostError> {
        let group_id = record.group_id;
        if self.directories.is_damaged(group_id)? {
            return self.give_up_damaged(group_id).await;
        }
        let (state, is_catching_up) = self.open(group_id, record.origin).await?;
        let snapshot_directory = state.snapshot_directory().to_owned();
        let (system, registry) = (&self.services, Registry::new());
        let hub = Hub::new(system.clock.clone(), HubMetrics::register(&registry)?);
        let published = PublishMetrics::register(&registry)?;
        let gate = if is_catching_up { RecoveryGate::recovering() } else { RecoveryGate::default() };
        let options = ReplicaOptions {
            group_id,
            state,
            raft: self.raft.clone(),
            gate: gate.clone(),
            founders: founders_of(record),
            effects: hub.clone(),
        };
        let group = system.group.start_replica(options, &registry).await?;
        hub.follow(group.leadership.clone());
        self.groups.insert(group_id, group.raft.clone(), snapshot_directory, gate, group.rest.clone());
        if is_catching_up {
            group.spawn(self.clone().catch_up(group.clone()));
        }
        let (namespace, access) = (Namespace::new(&record.name, record.quotas), system.access.within(&record.name));
        group.spawn(count_usage(group.clone(), namespace.clone()));
        group.spawn(tell_of_failure(group.clone(), record.name.clone(), failures));
        let services = Services { group, hub, published, namespace, access, ..system.clone() };
        services.group.spawn(services.clone().keep_schedule_rights());
        let (served, backups, bytes_max) =
            (services.clone(), self.backups.within(services.clone()), self.request_bytes_max);
        let routes = Box::new(move || api::of_namespace(&served, backups, bytes_max));
        self.replicas.insert(Replica { services, routes: LazyLock::new(routes), registry });
        tracing::info!(namespace = record.name, is_catching_up, "replica started");
        Ok(())
    }

    /// Removes a damaged replica, so that it is made anew, if the others go on without it.
    async fn give_up_damaged(self: &Arc<Self>, group_id: GroupId) -> Result<(), HostError> {
        let mut reported = self.services.group.reports.leadership(group_id);
        let is_led = async { reported.wait_for(|now| now.leader.is_some()).await.is_ok() };
        match tokio::time::timeout(LEADER_PATIENCE, is_led).await {
            Ok(true) => self.remove(group_id).await,
            Ok(false) | Err(_) => Err(HostError::Damaged),
        }
    }

    /// A group's state, which is made if there is none; and whether it has to catch up before it votes.
    async fn open(self: &Arc<Self>, group_id: GroupId, origin: u64) -> Result<(StateStore, bool), HostError> {
        let is_new = !self.directories.exists(group_id)?;
        if is_new {
            // What a removal that was interrupted, or damage, has left.
            self.erase(group_id).await?;
        }
        self.on_disk(move |Host { logs, directories, resources, .. }| {
            if is_new && !directories.adopt_restored(origin, group_id)? {
                let has_voted = logs.kept_votes(group_id)?.is_some_and(|votes| !votes.is_empty());
                directories.create(group_id, has_voted)?;
            }
            let resources = resources.reporting_to(resources.damage().of_group(group_id));
            let state = StateStore::open(&directories.path(group_id), &resources).inspect_err(|error| {
                if error.is_damage() {
                    resources.damage().report(DamagedPart::State, error);
                }
            })?;
            Ok((state, directories.is_catching_up(group_id)?))
        })
        .await
    }

    /// Lets a replica vote when it has again all that it may have acknowledged.
    async fn catch_up(self: Arc<Self>, group: Group) {
        group.level().await;
        let group_id = group.group_id;
        while let Err(error) = self.on_disk(move |host| Ok(host.directories.caught_up(group_id)?)).await {
            tracing::error!(%error, "that a replica has caught up was not noted: it does not vote yet");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        group.gate.end(&group.raft);
        tracing::info!("the replica has caught up, and votes");
    }

    async fn remove(self: &Arc<Self>, group_id: GroupId) -> Result<(), HostError> {
        self.groups.remove(group_id);
        let running = self.replicas.remove(group_id).map(|replica| replica.services.group.clone());
        if let Some(group) = running {
            group.close().await;
        }
        self.on_disk(move |host| Ok(host.directories.condemn(group_id)?)).await?;
        self.erase(group_id).await?;
        tracing::info!("replica removed");
        Ok(())
    }

    /// Removes what is left of a replica that is condemned. Its vote stays for as long as the group may come back.
    async fn erase(self: &Arc<Self>, group_id: GroupId) -> Result<(), HostError> {
        if self.services.overview.catalog().is_deleted(group_id) {
            self.logs.forget_vote(group_id)?;
        }
        self.erase_log(group_id).await?;
        self.on_disk(move |host| Ok(host.directories.remove_condemned(group_id)?)).await
    }

    async fn erase_log(&self, group_id: GroupId) -> Result<(), HostError> {
        let (written, is_written) = oneshot::channel();
        self.logs.erase(group_id, Box::new(move |outcome| drop(written.send(outcome))))?;
        Ok(is_written.await.map_err(io::Error::other)??)
    }

    async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Host) -> Result<T, HostError> + Send + 'static,
    ) -> Result<T, HostError> {
        let host = self.clone();
        blocking::apart(move || work(&host)).await.map_err(io::Error::other)?
    }
}

/// None once it has been moved: then it has had a leader. Nor of one that was restored, whose first state names its voter.
fn founders_of(record: &NamespaceRecord) -> Vec<(NodeId, NodeAddress)> {
    let founder = |Founder { node_id, peer_address, client_address }: &Founder| {
        (*node_id, NodeAddress { peer: peer_address.clone(), client: client_address.clone() })
    };
    record.founders.iter().filter(|_| record.epoch == 0 && record.origin == 0).map(founder).collect()
}

/// Keeps a leader's count of what its queues hold.
async fn count_usage(group: Group, namespace: Namespace) {
    let (mut leadership, mut counted_at) = (group.leadership.clone(), 0);
    while leadership.wait_for(|now| now.is_local).await.is_ok() {
        let Some(applied) = group.applied_beyond(counted_at).await else { return };
        counted_at = applied;
        let Ok(usage) = group.read(Consistency::Stale, |machine| machine.usage()).await else { return };
        namespace.note_usage(usage);
        tokio::time::sleep(USAGE_INTERVAL).await;
    }
}

/// A group whose Raft has ended has nobody to tell who leads.
async fn tell_of_failure(group: Group, namespace: String, failures: mpsc::Sender<String>) {
    let mut leadership = group.leadership.clone();
    while leadership.changed().await.is_ok() {}
    let failure = group.stopped().await;
    // One is enough to end the node.
    let _ = failures.try_send(format!("in namespace `{namespace}`: {failure}"));
}
