//! The catalog lease: a node's time-limited right to serve clients from its copy of the namespaces and users.
//!
//! Every node asks the leader of the system group for a lease once per second. The leader confirms its leadership (ReadIndex)
//! and returns the *catalog version*: the last log entry that changed a namespace or a user. The lease is valid once the node
//! has loaded that version, so a node that merely lags behind the messages of `default` keeps serving.
//!
//! # To ensure correctness
//!
//! - A lease is measured on the holder's monotonic clock from *before* its request, and is never stored.
//! - The leader records a request *before* it reads the version, so it knows of every lease that may predate a change.
//! - A change is reported as successful only after [`CatalogLease::barrier`]: each node has then loaded it, or has no lease
//!   from before it.

mod grants;
mod holder;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dwell_machine::FORMAT_OF_NAMESPACES;
use dwell_proto::peer as wire;
use dwell_proto::peer::raft_client::RaftClient;
use futures::future::{BoxFuture, try_join_all};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{Instant as _, ReadPolicy};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};

use self::grants::Grants;
pub use self::holder::{LEASE_DURATION, LeaseGuard, LeaseHolder, NoLease};
use crate::announcements::members;
use crate::group::Group;
use crate::peer::convert::{log_id_to_wire, optional_log_id};
use crate::peer::{Divergence, LeaseService, position_of};
use crate::state_machine::StateMachine;
use crate::types::{LogId, NodeAddress, NodeId};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for a leader's answer, and for applying the log up to a catalog version.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// A committed change is not known to be in effect on every node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// Only a confirmed leader knows which leases exist.
    #[error(
        "the change is committed, but may not be in effect on every node yet: no quorum confirms this leader; retry"
    )]
    NotLeader,
    /// A node without lease support never stops serving by itself.
    #[error(
        "the change is committed, but node {0} has not confirmed it, and may run a version that keeps using the old state: \
         start or remove that node, then retry"
    )]
    Unconfirmed(NodeId),
}

/// Loads the applied namespaces and users into the caches from which clients are served.
pub type Reload = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// A node's part in the lease protocol, as a holder and as the leader. Cheap to clone.
#[derive(Clone)]
pub struct CatalogLease(Arc<Inner>);

struct Inner {
    system: Group,
    holder: LeaseHolder,
    grants: Mutex<Grants>,
    reload: Reload,
    /// The newest catalog version that the caches are known to include.
    loaded: Mutex<Option<LogId>>,
    leader_commit: AtomicU64,
}

impl CatalogLease {
    /// Starts without a lease, and requests one until the system group stops.
    pub fn start(system: Group, reload: Reload) -> CatalogLease {
        let (holder, (grants, loaded, leader_commit)) = (LeaseHolder::new(system.node_id), Default::default());
        let lease = CatalogLease(Arc::new(Inner { system, holder, grants, reload, loaded, leader_commit }));
        lease.0.system.spawn(lease.clone().keep_renewed());
        lease
    }

    /// Returns this node's lease.
    pub fn holder(&self) -> &LeaseHolder {
        &self.0.holder
    }

    /// Returns the commit index that the leader of the system group last reported; 0 before its first answer.
    pub fn leader_commit(&self) -> u64 {
        self.0.leader_commit.load(Ordering::Relaxed)
    }

    async fn keep_renewed(self) {
        let mut leadership = self.0.system.leadership.clone();
        loop {
            let leader = leadership.borrow_and_update().leader.clone();
            let round = async {
                let requested_at = Instant::now();
                match self.renew(leader).await {
                    Ok(()) => {
                        self.0.holder.extend(requested_at);
                        sleep_until(requested_at + RENEWAL_INTERVAL).await;
                    }
                    Err(status) => {
                        self.0.holder.record_failure(status.message());
                        sleep(RETRY_INTERVAL).await;
                    }
                }
            };
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                () = round => {}
            }
        }
    }

    async fn renew(&self, leader: Option<(NodeId, NodeAddress)>) -> Result<(), Status> {
        let (leader, address) = leader.ok_or_else(|| Status::unavailable("there is no leader of the cluster"))?;
        let answer = timeout(STEP_TIMEOUT, self.request(leader, &address)).await;
        let granted = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out"))).map_err(|status| {
            Status::unavailable(format!("node {leader}, the last known leader, did not renew it: {}", status.message()))
        })?;
        self.0.leader_commit.store(granted.committed_index, Ordering::Relaxed);
        self.sync(optional_log_id(granted.catalog_version, "catalog_version")?).await
    }

    async fn request(&self, leader: NodeId, address: &NodeAddress) -> Result<wire::RenewLeaseResponse, Status> {
        let system = &self.0.system;
        if leader == system.node_id {
            return self.grant(leader, None).await;
        }
        let route = system.route_to(leader);
        let committed = system.raft.data_metrics().borrow_watched().local_committed.as_ref().map(log_id_to_wire);
        match self.client(address)?.renew_lease(wire::RenewLeaseRequest { route: Some(route), committed }).await {
            // A v0.1.0 leader grants no leases, but the end of its log covers every change that it has committed.
            Err(status) if status.code() == Code::Unimplemented => {
                let (_, last) = position_of(&system.links, &address.peer, route).await?;
                Ok(wire::RenewLeaseResponse { catalog_version: last.as_ref().map(log_id_to_wire), committed_index: 0 })
            }
            answer => Ok(answer?.into_inner()),
        }
    }

    /// Waits until no node serves clients from a catalog older than this leader's current one.
    ///
    /// Takes two round trips if all nodes answer, and otherwise slightly more than [`LEASE_DURATION`] at most.
    pub async fn barrier(&self) -> Result<(), BarrierError> {
        let version = self.read_as_leader(StateMachine::catalog_version).await.ok_or(BarrierError::NotLeader)?;
        let grants = self.0.grants.lock().clone();
        let membership = self.0.system.raft.server_metrics().borrow_watched().membership_config.clone();
        let members: BTreeMap<_, _> = membership.nodes().collect();
        let confirmations = members
            .iter()
            .map(|(node_id, address)| self.await_member(**node_id, address, version, grants.expiry(**node_id)));
        try_join_all(confirmations).await?;
        // Removed members cannot be asked. There are none while the bootstrap membership, of term 0, is in effect.
        if membership.log_id().is_some_and(|log_id| log_id.leader_id.term > 0) {
            sleep_until(grants.expiry_of_all_except(|node_id| members.contains_key(&node_id))).await;
        }
        Ok(())
    }

    /// Waits until a member has loaded `version`, or until `expiry`, when its lease has run out.
    async fn await_member(
        &self,
        node_id: NodeId,
        address: &NodeAddress,
        version: Option<LogId>,
        expiry: Instant,
    ) -> Result<(), BarrierError> {
        let (system, began) = (&self.0.system, Instant::now());
        let confirmation = async {
            loop {
                match self.sync_member(node_id, address, version).await {
                    Ok(()) => return,
                    Err(status)
                        if status.code() == Code::Unimplemented && self.has_replicated(node_id, version, began) =>
                    {
                        return;
                    }
                    Err(_) => sleep(RETRY_INTERVAL).await,
                }
            }
        };
        // Leases were released together with namespaces.
        let uses_leases = system.announcements.has_applied(FORMAT_OF_NAMESPACES)
            || system.announcements.of(node_id).is_some_and(|said| said.command_format >= FORMAT_OF_NAMESPACES);
        if uses_leases {
            timeout_at(expiry, confirmation).await.or(Ok(()))
        } else {
            timeout(STEP_TIMEOUT, confirmation).await.map_err(|_| BarrierError::Unconfirmed(node_id))
        }
    }

    async fn sync_member(&self, node_id: NodeId, address: &NodeAddress, version: Option<LogId>) -> Result<(), Status> {
        if node_id == self.0.system.node_id {
            return self.sync(version).await;
        }
        let (route, catalog_version) = (Some(self.0.system.route_to(node_id)), version.as_ref().map(log_id_to_wire));
        self.client(address)?.sync_catalog(wire::SyncCatalogRequest { route, catalog_version }).await.map(drop)
    }

    /// Returns whether a follower stores `version` and has been told that it is committed. A v0.1.0 node confirms no more.
    fn has_replicated(&self, node_id: NodeId, version: Option<LogId>, committed_at: Instant) -> bool {
        let metrics = self.0.system.raft.data_metrics().borrow_watched().clone();
        let matched = metrics.replication.and_then(|matched| *matched.get(&node_id)?);
        let silence = metrics.heartbeat.and_then(|heard| Some(heard.get(&node_id)?.as_ref()?.elapsed()));
        matched >= version && silence.is_some_and(|silence| silence < committed_at.elapsed())
    }

    /// Performs a linearizable read. Returns `None` unless a quorum confirms this node's leadership.
    async fn read_as_leader<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StateMachine) -> T + Send + 'static,
    ) -> Option<T> {
        let raft = &self.0.system.raft;
        let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        self.0.grants.lock().confirm_term(linearizer.read_log_id().log_id().leader_id.term);
        linearizer.await_ready(raft).await.ok()?;
        raft.with_state_machine(|state: &mut StateMachine| Box::pin(std::future::ready(read(state)))).await.ok()
    }

    fn client(&self, address: &NodeAddress) -> Result<RaftClient<Channel>, Status> {
        Ok(self.0.system.links.link(&address.peer).map_err(|error| Status::unavailable(error.to_string()))?.calls())
    }
}

#[tonic::async_trait]
impl LeaseService for CatalogLease {
    async fn grant(&self, holder: NodeId, committed: Option<LogId>) -> Result<wire::RenewLeaseResponse, Status> {
        let system = &self.0.system;
        if members(&system.raft).iter().all(|(member, _)| *member != holder) {
            return Err(Status::failed_precondition(format!("node {holder} is not a member of the cluster")));
        }
        self.0.grants.lock().record(holder);
        let leader = system.node_id;
        let granted = self.read_as_leader(move |state| match committed {
            Some(committed) if state.history().is_compatible(committed) == Some(false) => {
                Err(Divergence { leader, committed })
            }
            _ => Ok(wire::RenewLeaseResponse {
                catalog_version: state.catalog_version().as_ref().map(log_id_to_wire),
                committed_index: state.applied_index(),
            }),
        });
        Ok(granted.await.ok_or_else(|| Status::unavailable("no quorum confirms its leadership"))??)
    }

    async fn sync(&self, version: Option<LogId>) -> Result<(), Status> {
        let Some(version) = version.filter(|version| Some(*version) > *self.0.loaded.lock()) else { return Ok(()) };
        let raft = &self.0.system.raft;
        // A diverged replica can be ahead by index or by leader alone.
        let includes = |applied: LogId| applied >= version && applied.index >= version.index;
        let wait = raft.wait(Some(STEP_TIMEOUT));
        wait.metrics(|metrics| metrics.last_applied.is_some_and(includes), "catalog version").await.map_err(|_| {
            Status::unavailable(format!("it has not applied the log of `default` up to index {} yet", version.index))
        })?;
        (self.0.reload)().await;
        // A reload has no effect once the state machine has stopped.
        let running = raft.with_state_machine(|_: &mut StateMachine| Box::pin(async {})).await;
        running.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut loaded = self.0.loaded.lock();
        *loaded = Some(version).max(*loaded);
        Ok(())
    }
}
