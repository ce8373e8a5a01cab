//! The groups that this node hosts, as its peers reach them.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use dwell_proto::peer::{AnnounceResponse, RenewLeaseResponse, Route};
use dwell_transport::{Tcp, Transport};
use openraft::RaftState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::PeerMetrics;
use super::history::{Divergence, HistoryCheck};
use super::succession::Succession;
use crate::announcements::{Announcer, members};
use crate::identity::{ClusterIdentity, IdentityError, Purpose};
use crate::recovery::RecoveryGate;
use crate::reports::Reports;
use crate::rest::Rest;
use crate::types::{GroupId, LogId, NodeId, Raft, TypeConfig};

/// The handler of the peer calls that concern catalog leases.
#[tonic::async_trait]
pub trait LeaseService: Send + Sync {
    /// Grants a lease to `holder`, whose last committed entry is `committed`. Fails unless this node leads the system group.
    async fn grant(&self, holder: NodeId, committed: Option<LogId>) -> Result<RenewLeaseResponse, Status>;

    /// Waits until this node serves clients with this catalog version or a later one. Fails if that takes too long.
    async fn sync(&self, version: Option<LogId>) -> Result<(), Status>;
}

/// The groups of a node; cheap to clone. Groups may come and go while the node serves its peers.
#[derive(Clone)]
pub struct Groups {
    node: NodeId,
    metrics: PeerMetrics,
    transport: Arc<dyn Transport>,
    identity: ClusterIdentity,
    announcer: Announcer,
    pub(super) reports: Reports,
    leases: Option<Arc<dyn LeaseService>>,
    /// Why a call was refused last for where it comes from.
    refused: Arc<parking_lot::Mutex<String>>,
    groups: Arc<RwLock<BTreeMap<GroupId, Arc<PeerGroup>>>>,
}

/// One group, as its peers reach it.
pub(super) struct PeerGroup {
    pub(super) node: NodeId,
    pub(super) raft: Raft,
    pub(super) snapshot_directory: PathBuf,
    /// Held while a snapshot is received.
    pub(super) receiving: Arc<Mutex<()>>,
    /// Cancelled when the group is removed.
    pub(super) removed: CancellationToken,
    pub(super) succession: Succession,
    pub(super) history: HistoryCheck,
    pub(super) gate: RecoveryGate,
    pub(super) rest: Rest,
    identity: ClusterIdentity,
    announcer: Announcer,
}

impl Groups {
    /// No groups yet, on this node, `node`.
    pub fn new(node: NodeId, metrics: PeerMetrics) -> Self {
        let (transport, reports) = (Arc::new(Tcp::default()), Reports::new(0));
        let (identity, announcer) = (ClusterIdentity::default(), Announcer::default());
        let (refused, groups) = (Arc::default(), Arc::default());
        Self { node, metrics, transport, identity, announcer, reports, leases: None, refused, groups }
    }

    /// Reaches peers over another transport than TCP. Before groups are inserted.
    pub fn over(self, transport: Arc<dyn Transport>) -> Self {
        Self { transport, ..self }
    }

    /// Tells peers what this node says of the groups of namespaces.
    pub fn reporting(self, reports: Reports) -> Self {
        Self { reports, ..self }
    }

    /// Serves the calls that concern catalog leases.
    pub fn with_leases(self, leases: impl LeaseService + 'static) -> Self {
        Self { leases: Some(Arc::new(leases)), ..self }
    }

    pub(super) fn leases(&self) -> Result<&dyn LeaseService, Status> {
        self.leases.as_deref().ok_or_else(|| Status::unimplemented("this node does not use catalog leases"))
    }

    /// Returns how this node's replica of a group has diverged from its leader, if it has.
    pub fn divergence(&self, group: GroupId) -> Option<Divergence> {
        self.groups.read().get(&group)?.history.divergence()
    }

    /// Refuses calls from other clusters, and tells peers what this node is. Before groups are inserted.
    pub fn identified(self, identity: ClusterIdentity, announcer: Announcer) -> Self {
        Self { identity, announcer, ..self }
    }

    /// Lets peers reach a group. Snapshots that they send are received in `snapshot_directory`. Votes are refused while `gate`
    /// is closed.
    pub fn insert(&self, group: GroupId, raft: Raft, snapshot_directory: PathBuf, gate: RecoveryGate, rest: Rest) {
        let (transport, dead_leaders) = (self.transport.clone(), self.metrics.dead_leaders.clone());
        let succession = Succession::new(raft.clone(), self.node, dead_leaders, transport, gate.clone(), rest.clone());
        let (receiving, removed) = Default::default();
        let history = HistoryCheck::new(raft.clone());
        let (node, identity, announcer) = (self.node, self.identity.clone(), self.announcer.clone());
        let peer_group = PeerGroup {
            node,
            raft,
            snapshot_directory,
            receiving,
            removed,
            succession,
            history,
            gate,
            rest,
            identity,
            announcer,
        };
        self.groups.write().insert(group, Arc::new(peer_group));
    }

    /// Makes the group unreachable, cancels an incoming snapshot, and waits until nothing more of it is written.
    pub async fn remove(&self, group: GroupId) {
        let removed = self.groups.write().remove(&group);
        if let Some(group) = removed {
            group.removed.cancel();
            drop(group.receiving.lock().await);
        }
    }

    /// The group that a call is for, if it may answer it.
    pub(super) fn route(&self, route: Option<&Route>, purpose: Purpose) -> Result<Arc<PeerGroup>, Status> {
        let route = route.ok_or_else(|| Status::invalid_argument("`route` is missing"))?;
        if route.to_node_id != self.node {
            let message = format!("the call is for node {}, this is node {}", route.to_node_id, self.node);
            return Err(Status::failed_precondition(message));
        }
        if route.from_node_id == self.node {
            return Err(Status::failed_precondition(format!("node {} calls itself", self.node)));
        }
        let group = self.groups.read().get(&route.group_id).cloned();
        let missing = || Status::not_found(format!("group {} is not on node {}", route.group_id, self.node));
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

    fn refusal(&self, error: &IdentityError) -> Status {
        let message = error.to_string();
        // It passes by itself.
        if matches!(
            error,
            IdentityError::NotJoined { .. } | IdentityError::NotFounded { .. } | IdentityError::Unnamed { .. }
        ) {
            return Status::unavailable(message);
        }
        // A foreign node calls again and again: said once, as long as it stays the same.
        let mut last = self.refused.lock();
        if *last != message {
            last.clone_from(&message);
            tracing::warn!(reason = message, "refused a peer's call");
        }
        Status::failed_precondition(message)
    }
}

impl PeerGroup {
    /// What this node says of itself.
    pub(super) async fn announce(&self) -> AnnounceResponse {
        let cluster_id = self.identity.id();
        let may_found = cluster_id.is_none() && !self.gate.is_recovering() && !self.has_data().await;
        let said = self.announcer.announce(cluster_id, may_found.then(|| self.identity.fresh()));
        AnnounceResponse { recovers: self.gate.is_recovering(), ..said }
    }

    /// True if there is more in the log than a first membership; or if there is no telling.
    async fn has_data(&self) -> bool {
        let begins = |state: &RaftState<TypeConfig>| state.log_ids.last().is_none_or(|last| last.index == 0);
        !self.raft.with_raft_state(begins).await.unwrap_or(false)
    }

    /// Looks whether entries may be taken from a leader. A stream may have been begun before the leader knew its cluster's id.
    pub(super) async fn check_leader(
        &self,
        from: NodeId,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), Status> {
        if self.identity.is_foreign(from) {
            let message = format!("node {from} leads another cluster than that of node {}", self.node);
            return Err(Status::failed_precondition(message));
        }
        Ok(self.history.check_append(request).await?)
    }
}
