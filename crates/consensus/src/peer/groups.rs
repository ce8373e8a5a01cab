//! Routes incoming peer requests to the Raft groups on this node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use dwell_machine::Command;
use dwell_proto::peer::{AnnounceResponse, AppendEntries, Route};
use dwell_transport::{LogThrottle, Tcp, Transport};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::announcements::{Announcements, check_peer_format};
use super::announcer::Announcer;
use super::commit_watch::CommitWatch;
use super::divergence::{Divergence, HistoryCheck};
use super::failover::Failover;
use super::metrics::PeerMetrics;
use super::reports::Reports;
use super::voter_room::VoterRoom;
use crate::identity::{ClusterIdentity, IdentityError, Purpose};
use crate::raft::handle::{Raft, members, with_raft_state};
use crate::raft::log_store::LogStore;
use crate::raft::recovery_gate::RecoveryGate;
use crate::raft::timers::RaftTimers;
use crate::types::{DEFAULT_GROUP, GroupId, LogId, NodeId, TypeConfig};

/// Handles peer requests to commit or load a change to the namespaces or users.
#[tonic::async_trait]
pub trait CatalogService: Send + Sync {
    /// Waits until this node has durably applied `entry` of the system group, and has reloaded its caches.
    ///
    /// # Errors
    ///
    /// Fails on timeout, or if this node's log has diverged.
    async fn sync(&self, entry: LogId) -> Result<(), Status>;

    /// Commits a command in the system group, and returns its log entry or a later one.
    ///
    /// # Errors
    ///
    /// Fails if this node is not the leader, or if the command is refused.
    async fn propose(&self, command: Command) -> Result<LogId, Status>;

    /// Like [`Self::propose`], but a follower forwards the command to its leader.
    ///
    /// # Errors
    ///
    /// Fails if no leader can be reached, or if the command is refused.
    async fn propose_at_leader(&self, command: Command) -> Result<LogId, Status>;
}

/// Returns whether this node's copy of the catalog says that a group is deleted.
type IsDeleted = Arc<dyn Fn(GroupId) -> bool + Send + Sync>;

/// The Raft groups on this node that accept peer requests. Groups can be added and removed while the server is running.
/// Cheap to clone.
#[derive(Clone)]
pub struct PeerGroups {
    node: NodeId,
    metrics: PeerMetrics,
    transport: Arc<dyn Transport>,
    identity: ClusterIdentity,
    announcer: Announcer,
    announcements: Announcements,
    pub(super) reports: Reports,
    catalog: Option<Arc<dyn CatalogService>>,
    is_deleted: IsDeleted,
    refusal_warnings: Arc<LogThrottle>,
    groups: Arc<RwLock<BTreeMap<GroupId, Arc<PeerGroup>>>>,
}

/// The state needed to handle peer requests for one Raft group.
pub(crate) struct PeerGroup {
    pub(super) node: NodeId,
    id: GroupId,
    is_deleted: IsDeleted,
    pub(super) raft: Raft,
    pub(super) log: LogStore,
    pub(super) snapshot_directory: PathBuf,
    /// A lock that allows only one incoming snapshot at a time.
    pub(super) receiving: Arc<Mutex<()>>,
    /// Cancelled when the group is removed.
    pub(super) removed: CancellationToken,
    pub(super) failover: Failover,
    pub(super) history: HistoryCheck,
    pub(super) gate: RecoveryGate,
    pub(super) timers: RaftTimers,
    pub(super) identity: ClusterIdentity,
    announcer: Announcer,
    announcements: Announcements,
    commit_watch: parking_lot::Mutex<CommitWatch>,
}

impl PeerGroups {
    /// Creates an empty set of groups for the local node `node`.
    pub fn new(node: NodeId, metrics: PeerMetrics) -> Self {
        let transport = Arc::new(Tcp::default());
        let reports = Reports::new(node, 0);
        let identity = ClusterIdentity::default();
        let announcer = Announcer::default();
        let announcements = Default::default();
        let refusal_warnings = Default::default();
        let groups = Default::default();
        let is_deleted = Arc::new(|_| false);
        Self {
            node,
            metrics,
            transport,
            identity,
            announcer,
            announcements,
            reports,
            catalog: None,
            is_deleted,
            refusal_warnings,
            groups,
        }
    }

    /// Uses `transport` instead of TCP to reach peers. Must be called before any group is inserted.
    pub fn over(self, transport: Arc<dyn Transport>) -> Self {
        Self { transport, ..self }
    }

    /// Sets the source of the peers' disk status. Must be called before any group is inserted.
    pub fn observing(self, announcements: Announcements) -> Self {
        Self { announcements, ..self }
    }

    /// Lets peers fetch this node's status report.
    pub fn reporting(self, reports: Reports) -> Self {
        Self { reports, ..self }
    }

    /// Sets the handler for catalog requests. Groups that are inserted afterwards accept no entries once `is_deleted`
    /// returns `true` for them, even if they have not stopped yet.
    pub fn with_catalog(
        self,
        catalog: impl CatalogService + 'static,
        is_deleted: impl Fn(GroupId) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { catalog: Some(Arc::new(catalog)), is_deleted: Arc::new(is_deleted), ..self }
    }

    pub(super) fn catalog(&self) -> Result<&dyn CatalogService, Status> {
        self.catalog.as_deref().ok_or_else(|| Status::unimplemented("this node has no catalog"))
    }

    /// Returns the conflict between the local replica's committed log and the leader's log, if one was detected for
    /// `group`.
    pub fn divergence(&self, group: GroupId) -> Option<Divergence> {
        self.groups.read().get(&group)?.history.divergence()
    }

    /// Returns whether the local replica of `group` is receiving or installing a snapshot.
    pub fn is_receiving_snapshot(&self, group: GroupId) -> bool {
        // The lock's guard holds a reference. Trying to take the lock instead could make a transfer fail.
        self.groups.read().get(&group).is_some_and(|group| Arc::strong_count(&group.receiving) > 1)
    }

    /// Sets the cluster identity and the announcer. `identity` is used to reject requests from other clusters, and
    /// `announcer` reports this node's status to peers. Must be called before any group is inserted.
    pub fn identified(self, identity: ClusterIdentity, announcer: Announcer) -> Self {
        Self { identity, announcer, ..self }
    }

    /// Registers a Raft group so that it receives peer requests. Incoming snapshots are written to
    /// `snapshot_directory`. `gate` restricts voting while the replica is recovering.
    pub fn insert(
        &self,
        group: GroupId,
        raft: Raft,
        log: LogStore,
        snapshot_directory: PathBuf,
        gate: RecoveryGate,
        timers: RaftTimers,
    ) {
        let transport = self.transport.clone();
        let dead_leaders = self.metrics.dead_leaders.clone();
        let failover = Failover::new(raft.clone(), dead_leaders, transport, gate.clone(), timers.clone());
        let receiving = Default::default();
        let removed = Default::default();
        let history = HistoryCheck::new(raft.clone());
        let node = self.node;
        let identity = self.identity.clone();
        let announcer = self.announcer.clone();
        let peer_group = PeerGroup {
            node,
            id: group,
            is_deleted: self.is_deleted.clone(),
            raft,
            log,
            snapshot_directory,
            receiving,
            removed,
            failover,
            history,
            gate,
            timers,
            identity,
            announcer,
            announcements: self.announcements.clone(),
            commit_watch: parking_lot::Mutex::default(),
        };
        self.groups.write().insert(group, Arc::new(peer_group));
    }

    /// Unregisters a Raft group. Cancels any incoming snapshot transfer, and waits for the transfer to stop writing to
    /// disk.
    pub async fn remove(&self, group: GroupId) {
        let removed = self.groups.write().remove(&group);
        if let Some(group) = removed {
            group.removed.cancel();
            drop(group.receiving.lock().await);
        }
    }

    /// Validates a request's routing header and cluster identity, and returns the target Raft group.
    pub(super) fn route(&self, route: Option<&Route>, purpose: Purpose) -> Result<Arc<PeerGroup>, Status> {
        let route = route.ok_or_else(|| Status::invalid_argument("`route` is missing"))?;
        check_peer_format(route.command_format)?;
        if route.to_node_id != self.node {
            let message = format!("the call is for node {}, this is node {}", route.to_node_id, self.node);
            return Err(Status::failed_precondition(message));
        }
        if route.from_node_id == self.node {
            return Err(Status::failed_precondition(format!(
                "node {} received a request from a peer with the same node ID",
                self.node
            )));
        }
        let group = self.groups.read().get(&route.group_id).cloned();
        let missing = || Status::not_found(format!("group {} not found on node {}", route.group_id, self.node));
        let group = group.ok_or_else(missing)?;
        let has_log = group.raft.data_metrics().borrow_watched().last_log.is_some();
        let is_member = |node: NodeId| members(&group.raft).into_iter().any(|(member, _)| member == node);
        match group.identity.admit(route, purpose, has_log, is_member) {
            Ok(()) => Ok(group),
            Err(error) => {
                self.metrics.identity_refusals.inc();
                Err(self.refusal(&error))
            }
        }
    }

    /// Returns the system group, unless `route` is for another node or cluster. Unlike [`Self::route`], this records
    /// nothing about the sender.
    pub(super) fn system_group(&self, route: &Route) -> Option<Arc<PeerGroup>> {
        let is_same_cluster = route.cluster_id == 0 || self.identity.id() == Some(route.cluster_id);
        if route.to_node_id != self.node || !is_same_cluster {
            return None;
        }
        self.groups.read().get(&DEFAULT_GROUP).cloned()
    }

    fn refusal(&self, error: &IdentityError) -> Status {
        let message = error.to_string();
        // Report transient errors as `UNAVAILABLE`, without logging them.
        if matches!(
            error,
            IdentityError::NotJoined { .. }
                | IdentityError::NotBootstrapped { .. }
                | IdentityError::Fenced { .. }
                | IdentityError::Unnamed { .. }
        ) {
            return Status::unavailable(message);
        }
        // Rejected nodes retry indefinitely, which would flood the log.
        if let Some(times) = self.refusal_warnings.should_log() {
            tracing::warn!(reason = message, times, "rejected a peer request");
        }
        Status::failed_precondition(message)
    }
}

impl PeerGroup {
    /// Returns the status announcement that this node sends to its peers.
    pub(super) async fn announce(&self) -> AnnounceResponse {
        let cluster_id = self.identity.id();
        let may_bootstrap = cluster_id.is_none() && !self.gate.is_recovering() && !self.has_data().await;
        let announced = self.announcer.announce(cluster_id, may_bootstrap.then(|| self.identity.fresh()));
        AnnounceResponse { recovers: self.gate.is_recovering(), ..announced }
    }

    /// Returns whether a node is no longer a member. `membership` is the newest membership entry in that node's log.
    pub(super) fn has_removed(&self, node_id: NodeId, membership: LogId) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_member = |node_id: NodeId| metrics.membership_config.get_node(&node_id).is_some();
        // If this node is behind the other one, it may not have learned yet that the other one was added.
        metrics.last_applied >= Some(membership) && is_member(self.node) && !is_member(node_id)
    }

    /// Returns the members' peer addresses if this node has a newer membership entry than `known`, and none otherwise.
    pub(super) fn members_newer_than(&self, known: Option<LogId>) -> Vec<String> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.log_id().as_ref() <= known.as_ref() {
            return Vec::new();
        }
        metrics.membership_config.nodes().map(|(_, address)| address.peer.clone()).collect()
    }

    /// Returns `true` if the log contains any entries after the initial membership entry, or if the check fails.
    async fn has_data(&self) -> bool {
        let begins = |state: &RaftState<TypeConfig>| state.log_ids.last().is_none_or(|last| last.index == 0);
        !with_raft_state(&self.raft, begins).await.unwrap_or(false)
    }

    /// Returns the disk space for the rest of an incoming snapshot.
    pub(super) fn snapshot_room_bytes(&self) -> u64 {
        self.announcer.disk_gate().snapshot_room_bytes()
    }

    /// Checks that there is disk space for the entries in `request`.
    pub(super) fn check_space(&self, request: &AppendEntries) -> Result<(), Status> {
        let bytes: usize = request.entries.iter().map(|entry| entry.len()).sum();
        // The announcements avoid a stall in the common cases, but only the leader's progress is conclusive.
        let is_dispensable = || {
            let is_needed = self.commit_watch.lock().is_needed(request, Instant::now());
            let peers = VoterRoom::count(&self.raft, &self.announcements, |voter| voter.is_disk_critical);
            !is_needed && peers.peers_are_majority()
        };
        if bytes == 0 || self.announcer.disk_gate().admit(bytes, self.id == DEFAULT_GROUP, is_dispensable) {
            return Ok(());
        }
        Err(Status::resource_exhausted(format!("node {} has no disk space for more log entries", self.node)))
    }

    /// Checks whether entries from a leader may be accepted. This runs for every request, because the stream may have
    /// been opened before the leader had a cluster ID.
    pub(super) async fn check_leader(
        &self,
        from: NodeId,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), Status> {
        if (self.is_deleted)(self.id) {
            return Err(Status::not_found(format!("group {} was deleted", self.id)));
        }
        if self.identity.is_foreign(from) {
            let message = format!("node {from} leads a cluster that node {} does not belong to", self.node);
            return Err(Status::failed_precondition(message));
        }
        self.history.check_append(request).await
    }
}
