//! Tracks whether a node may serve clients from its copy of the catalog (namespaces and users), and which nodes have
//! loaded a change.
//!
//! The copy follows the system group's log, and a node keeps using it when that group is unavailable. A change is
//! therefore in effect on a node only once [`CatalogSync::confirm`] says so.
//!
//! # Correctness
//!
//! A node never goes back on a change that it has confirmed. It syncs its commit index before it confirms, so it replays
//! the change after a crash. If it loses its files instead, it serves no clients until it has caught up with a leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_machine::{Batch, Command, Reply};
use dwell_proto::peer as wire;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::peer::convert::{log_id_to_wire, optional_log_id, stopped};
use crate::peer::member_health::MemberHealth;
use crate::peer::reports::Reports;
use crate::peer::{CatalogService, PeerNetwork};
use crate::proposer::Proposer;
use crate::raft::handle::{Raft, members, with_state};
use crate::raft::leadership::{Leadership, leader_timeout};
use crate::raft::log_store::LogStore;
use crate::replica::recovery::Recovery;
use crate::types::{LogId, NodeAddress, NodeId};

/// How long a node has to confirm a change.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the leader has to commit a command of this node.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a call waits for a starting node to catch up. After that, the client must try another node.
const ADMIT_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval at which a node asks the leader for its commit index.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The reason why a node does not serve clients from its copy of the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotServing {
    /// The node has just started, or has lost its copy.
    #[error("this node is catching up with the cluster's namespaces and users; retry, or try another node")]
    CatchingUp,
    /// The node receives no more changes, and nobody waits for its confirmation.
    #[error("this node was removed from the cluster; stop it, and never reuse its ID")]
    Removed,
}

/// A callback that refreshes the node's namespace and user caches from the state machine.
pub type Reload = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// The system group's components that [`CatalogSync`] uses.
pub(crate) struct SystemReplica {
    pub raft: Raft,
    pub log: LogStore,
    pub network: PeerNetwork,
    pub recovery: Recovery,
    pub health: MemberHealth,
    pub proposer: Proposer,
    pub leadership: watch::Receiver<Leadership>,
    pub reports: Reports,
}

/// The state of this node's copy of the catalog. Cheap to clone.
#[derive(Clone)]
pub struct CatalogSync(Arc<Inner>);

struct Inner {
    system: SystemReplica,
    reload: Reload,
    has_started: watch::Sender<bool>,
    has_caught_up: AtomicBool,
    is_removed: watch::Sender<bool>,
    leader_commit: Mutex<Option<u64>>,
}

impl CatalogSync {
    pub(crate) fn new(system: SystemReplica, reload: Reload) -> CatalogSync {
        let has_started = Default::default();
        let has_caught_up = Default::default();
        let is_removed = Default::default();
        let leader_commit = Default::default();
        CatalogSync(Arc::new(Inner { system, reload, has_started, has_caught_up, is_removed, leader_commit }))
    }

    /// Checks that this node may serve clients from its copy of the catalog.
    pub fn check(&self) -> Result<(), NotServing> {
        if *self.0.is_removed.borrow() {
            return Err(NotServing::Removed);
        }
        self.0.has_started.borrow().then_some(()).ok_or(NotServing::CatchingUp)
    }

    /// Like [`Self::check`], but gives a starting node half a second to catch up.
    pub async fn admit(&self) -> Result<(), NotServing> {
        if self.check() == Err(NotServing::CatchingUp) {
            let _ = timeout(ADMIT_TIMEOUT, self.started()).await;
        }
        self.check()
    }

    /// Waits until this node has caught up after its start, or has fallen back to its stored copy.
    pub async fn started(&self) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.has_started.subscribe().wait_for(|started| *started).await);
    }

    /// Waits until this node learns that it was removed from the cluster.
    pub async fn removed(&self) {
        // Cannot fail: `self` owns the sender.
        drop(self.0.is_removed.subscribe().wait_for(|removed| *removed).await);
    }

    /// Subscribes to whether this node is removed from the cluster. The value can change back to `false`.
    pub fn removal(&self) -> watch::Receiver<bool> {
        self.0.is_removed.subscribe()
    }

    /// Returns whether this node has caught up with a leader of the system group since it started.
    pub fn has_caught_up(&self) -> bool {
        self.0.has_caught_up.load(Ordering::Relaxed)
    }

    /// Returns whether changes reach this node: it has caught up once, and hears from the system group's leader.
    pub async fn is_current(&self) -> bool {
        self.has_caught_up() && self.0.system.health.has_leader_contact().await
    }

    /// Briefly waits for the entries that the leader had committed when it was last asked. Returns whether this node has
    /// applied them and [is current](Self::is_current).
    pub async fn await_recent(&self) -> bool {
        let wait = self.0.system.raft.wait(Some(ADMIT_TIMEOUT));
        self.admit().await.is_ok()
            && self.is_current().await
            && wait.applied_index_at_least(self.leader_commit(), "catalog").await.is_ok()
    }

    /// Returns the commit index of the system group's leader, or `None` if the last request for it failed.
    pub fn leader_commit(&self) -> Option<u64> {
        *self.0.leader_commit.lock()
    }

    /// Starts serving once this node has caught up with the leader. After two leader timeouts, it starts serving from
    /// its stored copy while it keeps trying.
    pub(crate) async fn start(self) {
        let SystemReplica { raft, network, recovery, .. } = &self.0.system;
        let using_stored_copy = async {
            loop {
                sleep(leader_timeout(raft) * 2).await;
                if network.identity().id().is_some() && !recovery.gate().is_recovering() {
                    break;
                }
            }
            tracing::info!("`default` has not caught up with a leader; using the stored namespaces and users");
            (self.0.reload)().await;
            self.0.has_started.send_replace(true);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = recovery.catch_up() => {}
            () = using_stored_copy => {}
        }
        (self.0.reload)().await;
        self.0.has_caught_up.store(true, Ordering::Relaxed);
        self.0.has_started.send_replace(true);
    }

    /// Tracks the leader's commit index and this node's membership until the system group stops.
    pub(crate) async fn monitor(self) {
        let mut leadership = self.0.system.leadership.clone();
        let SystemReplica { recovery, health, reports, .. } = &self.0.system;
        let mut removed_by = reports.removed_by();
        loop {
            let leader = leadership.borrow_and_update().leader.as_ref().map(|(leader, _)| *leader);
            let peers = removed_by.borrow_and_update().clone();
            // A peer that lags behind may not know that this node was added again, so a leader's word counts for more.
            let is_removed = leader.is_some_and(|leader| peers.contains(&leader))
                || !peers.is_empty() && !health.has_leader_contact().await;
            self.0.is_removed.send_if_modified(|was| std::mem::replace(was, is_removed) != is_removed);
            let polling = async {
                let leader_commit = recovery.leader_commit().await;
                *self.0.leader_commit.lock() = leader_commit;
                sleep(POLL_INTERVAL).await;
            };
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                _ = removed_by.changed() => {}
                () = polling => {}
            }
        }
    }

    /// Commits a command in the system group from any node, and loads the change on this node. Makes one attempt, and
    /// checks no permissions.
    ///
    /// # Errors
    /// Fails with `FAILED_PRECONDITION` if the command is refused, and with `UNAVAILABLE` if its outcome is unknown.
    pub async fn commit(&self, command: Command) -> Result<(), Status> {
        match timeout(COMMIT_TIMEOUT, self.propose_at_leader(command)).await {
            Ok(Ok(entry)) => self.sync(entry).await,
            Ok(Err(status)) if status.code() == Code::FailedPrecondition => Err(status),
            Ok(Err(status)) => Err(Status::unavailable(status.message())),
            Err(_) => Err(Status::unavailable("no majority answered")),
        }
    }

    /// Asks the members that match `is_asked` to load every change that this node has applied. Returns those that have
    /// not confirmed within 3 seconds, in ascending order. They load the changes as soon as a leader reaches them.
    pub async fn confirm(&self, is_asked: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let raft = &self.0.system.raft;
        let applied = with_state(raft, |state_machine| state_machine.last_applied()).await.ok().flatten();
        let asked = members(raft).into_iter().filter(|(node_id, _)| is_asked(*node_id));
        let unconfirmed = asked.map(|(node_id, address)| async move {
            let Some(entry) = applied else { return Some(node_id) };
            // The first failure may be just a broken connection.
            let confirmed = async {
                self.ask(node_id, &address, entry).await.is_ok() || self.ask(node_id, &address, entry).await.is_ok()
            };
            (timeout(CONFIRM_TIMEOUT, confirmed).await != Ok(true)).then_some(node_id)
        });
        let unconfirmed: Vec<_> = unconfirmed.collect();
        join_all(unconfirmed).await.into_iter().flatten().collect()
    }

    async fn ask(&self, node_id: NodeId, address: &NodeAddress, entry: LogId) -> Result<(), Status> {
        let SystemReplica { raft, network, .. } = &self.0.system;
        if node_id == *raft.node_id() {
            return self.sync(entry).await;
        }
        let request =
            wire::SyncCatalogRequest { route: Some(network.route_to(node_id)), entry: Some(log_id_to_wire(&entry)) };
        network.links().calls(&address.peer)?.sync_catalog(request).await.map(drop)
    }
}

#[tonic::async_trait]
impl CatalogService for CatalogSync {
    async fn sync(&self, entry: LogId) -> Result<(), Status> {
        let SystemReplica { raft, log, .. } = &self.0.system;
        let missing = || Status::unavailable(format!("log entry {entry} of namespace `default` has not been applied"));
        let wait = raft.wait(Some(CONFIRM_TIMEOUT));
        wait.applied_index_at_least(Some(entry.index), "catalog").await.map_err(|_| missing())?;
        log.sync_committed().await.map_err(|error| Status::unavailable(error.to_string()))?;
        (self.0.reload)().await;
        // This comes last, because the reload has no effect if the state machine has stopped.
        let has_diverged = with_state(raft, move |state_machine| state_machine.contradicts(entry));
        if has_diverged.await.map_err(stopped)? { Err(missing()) } else { Ok(()) }
    }

    async fn propose(&self, command: Command) -> Result<LogId, Status> {
        let SystemReplica { raft, proposer, .. } = &self.0.system;
        let reply = proposer.propose(command).await.map_err(|error| Status::unavailable(error.to_string()))?;
        if let Reply::Refused(refusal) = reply {
            return Err(Status::failed_precondition(refusal.to_string()));
        }
        let applied = with_state(raft, |state_machine| state_machine.last_applied()).await.map_err(stopped)?;
        applied.ok_or_else(|| Status::unavailable("no log entry has been applied"))
    }

    async fn propose_at_leader(&self, command: Command) -> Result<LogId, Status> {
        let SystemReplica { raft, network, leadership, .. } = &self.0.system;
        let leader = leadership.borrow().leader.clone();
        let (node_id, address) = leader.ok_or_else(|| Status::unavailable("there is no leader at the moment"))?;
        if node_id == *raft.node_id() {
            return self.propose(command).await;
        }
        let request =
            wire::ProposeRequest { route: Some(network.route_to(node_id)), payload: Batch::encode(0_u64, [command]) };
        let response = network.links().calls(&address.peer)?.propose(request).await?.into_inner();
        optional_log_id(response.entry, "entry")?.ok_or_else(|| Status::unavailable("`entry` is missing"))
    }
}
