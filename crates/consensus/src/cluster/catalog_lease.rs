//! The catalog lease, which lets a node serve clients from its local copy of the catalog (namespaces and users) for a
//! limited time.
//!
//! Every node requests a lease from the leader of the system group once per second. The leader confirms its leadership
//! (ReadIndex) and returns the *catalog version*: the last log entry that changed a namespace or a user. The lease is
//! valid once the node has loaded that version. A node therefore keeps serving even if it lags behind on other entries,
//! such as messages in the `default` namespace.
//!
//! # Correctness
//!
//! - A node measures its lease on its own monotonic clock, starting *before* it sends the request. Leases are never
//!   persisted.
//! - The leader records each request *before* it reads the catalog version, so it has a record of every lease that may
//!   predate a change.
//! - A change is reported as successful only after [`CatalogLease::barrier`]. By then, each node either has loaded the
//!   change or no longer holds an older lease.
//! - The leader grants leases once it has applied the entries of all earlier leaders. It need not wait for its own
//!   entries, because they are not reported as successful until they are applied. A write stall therefore does not
//!   cause leases to expire.

mod grants;
mod holder;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dwell_proto::peer as wire;
use futures::future::{BoxFuture, join_all};
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Status;

use self::grants::Grants;
pub use self::holder::{LEASE_DURATION, LeaseGuard, LeaseHolder, NoLease};
use crate::peer::convert::{log_id_to_wire, optional_log_id};
use crate::peer::{Divergence, LeaseService, PeerNetwork};
use crate::raft::handle::{Raft, members, with_state};
use crate::raft::leadership::Leadership;
use crate::raft::state_machine::AppliedSummary;
use crate::types::{LogId, NodeAddress, NodeId};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for each of the two stages of a lease renewal. The node first waits for the leader to respond with a
/// catalog version, and then applies the log up to that version.
const STEP_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that peers have to say whether this node was removed. It is short because a readiness probe is waiting.
const REMOVAL_TIMEOUT: Duration = Duration::from_millis(250);
/// The message with which a former member is refused a lease. Peers compare it, so it must not change.
const REMOVED: &str = "this node was removed from the cluster";

/// The error returned when a committed change may not be in effect on every node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// This node could not confirm its leadership with a quorum, so there may be leases that it does not know about.
    #[error(
        "the change is committed but may not be in effect on every node: the leader could not reach a quorum; retry \
         the request"
    )]
    NotLeader,
}

/// A callback that refreshes the node's namespace and user caches from the state machine.
pub type Reload = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

/// This node's implementation of the catalog lease protocol. It renews the node's own lease and, on the leader, grants
/// leases to other nodes. Cheap to clone.
#[derive(Clone)]
pub struct CatalogLease(Arc<Inner>);

struct Inner {
    raft: Raft,
    network: PeerNetwork,
    applied: Arc<Mutex<AppliedSummary>>,
    holder: LeaseHolder,
    grants: Mutex<Grants>,
    reload: Reload,
    /// The newest catalog version that the caches are known to include.
    loaded: Mutex<Option<LogId>>,
    leader_commit: AtomicU64,
}

impl CatalogLease {
    /// Creates the lease state for a node that does not hold a lease yet. The Raft handles passed in must belong to the
    /// system group.
    pub(crate) fn new(
        raft: Raft,
        network: PeerNetwork,
        applied: Arc<Mutex<AppliedSummary>>,
        reload: Reload,
    ) -> CatalogLease {
        let (holder, (grants, loaded, leader_commit)) = (LeaseHolder::new(*raft.node_id()), Default::default());
        CatalogLease(Arc::new(Inner { raft, network, applied, holder, grants, reload, loaded, leader_commit }))
    }

    /// Returns this node's lease.
    pub fn holder(&self) -> &LeaseHolder {
        &self.0.holder
    }

    /// Returns the commit index last reported by the system group's leader, or 0 if the leader has not responded yet.
    pub fn leader_commit(&self) -> u64 {
        self.0.leader_commit.load(Ordering::Relaxed)
    }

    /// Asks the last known members whether this node was removed from the cluster. Returns `false` if none confirms it
    /// within 250 ms.
    ///
    /// The local log cannot tell, because the leader does not send a node the entry that removes it.
    pub async fn is_removed(&self) -> bool {
        let mut requests = Vec::new();
        for (node_id, address) in members(&self.0.raft) {
            if node_id != *self.0.raft.node_id() {
                requests.push(timeout(REMOVAL_TIMEOUT, async move { self.request(node_id, &address).await }));
            }
        }
        let answers = join_all(requests).await;
        answers.iter().any(|answer| matches!(answer, Ok(Err(status)) if status.message() == REMOVED))
    }

    /// Renews the lease until the system group stops.
    pub(crate) async fn keep_renewed(self, mut leadership: watch::Receiver<Leadership>) {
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
        let (leader, address) = leader.ok_or_else(|| Status::unavailable("there is no leader in the cluster"))?;
        let answer = timeout(STEP_TIMEOUT, self.request(leader, &address)).await;
        let granted = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out"))).map_err(|status| {
            Status::unavailable(format!(
                "failed to renew the lease with node {leader} (the last known leader): {}",
                status.message()
            ))
        })?;
        self.0.leader_commit.store(granted.committed_index, Ordering::Relaxed);
        self.sync(optional_log_id(granted.catalog_version, "catalog_version")?).await
    }

    async fn request(&self, leader: NodeId, address: &NodeAddress) -> Result<wire::RenewLeaseResponse, Status> {
        if leader == *self.0.raft.node_id() {
            return self.grant(leader, None).await;
        }
        let route = self.0.network.route_to(leader);
        let committed = self.0.raft.data_metrics().borrow_watched().local_committed.as_ref().map(log_id_to_wire);
        let request = wire::RenewLeaseRequest { route: Some(route), committed };
        Ok(self.0.network.links().calls(&address.peer)?.renew_lease(request).await?.into_inner())
    }

    /// Waits until every node has either loaded this leader's current catalog or stopped serving clients.
    ///
    /// Takes two round trips if all nodes respond. Otherwise, it can take slightly longer than [`LEASE_DURATION`].
    pub async fn barrier(&self) -> Result<(), BarrierError> {
        let committed = self.confirm_leadership().await.ok_or(BarrierError::NotLeader)?;
        self.await_applied(|applied| applied >= committed).await.ok_or(BarrierError::NotLeader)?;
        let version = self.0.applied.lock().catalog_version;
        let grants = self.0.grants.lock().clone();
        let membership = self.0.raft.server_metrics().borrow_watched().membership_config.clone();
        let members: BTreeMap<_, _> = membership.nodes().collect();
        let confirmations = members
            .iter()
            .map(|(node_id, address)| self.await_member(**node_id, address, version, grants.expiry(**node_id)));
        join_all(confirmations).await;
        // Removed members cannot be contacted, so wait for their leases to expire. Skip the wait if the initial
        // membership (term 0) is still in effect, because no member has been removed yet.
        if membership.log_id().is_some_and(|log_id| log_id.leader_id.term > 0) {
            sleep_until(grants.expiry_of_all_except(|node_id| members.contains_key(&node_id))).await;
        }
        Ok(())
    }

    /// Waits until a member loads the given catalog version, or until the member's lease ends at `expiry`.
    async fn await_member(&self, node_id: NodeId, address: &NodeAddress, version: Option<LogId>, expiry: Instant) {
        let confirmation = async {
            while self.sync_member(node_id, address, version).await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        };
        // A member whose lease has ended no longer serves clients, which is as good as a confirmation.
        let _ = timeout_at(expiry, confirmation).await;
    }

    async fn sync_member(&self, node_id: NodeId, address: &NodeAddress, version: Option<LogId>) -> Result<(), Status> {
        if node_id == *self.0.raft.node_id() {
            return self.sync(version).await;
        }
        let (route, catalog_version) = (Some(self.0.network.route_to(node_id)), version.as_ref().map(log_id_to_wire));
        self.0
            .network
            .links()
            .calls(&address.peer)?
            .sync_catalog(wire::SyncCatalogRequest { route, catalog_version })
            .await
            .map(drop)
    }

    /// Contacts a quorum to confirm that this node is still the leader. Returns a log ID with the current term and an
    /// index that is at least the commit index. Returns `None` if leadership cannot be confirmed.
    async fn confirm_leadership(&self) -> Option<LogId> {
        let linearizer = self.0.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
        let committed = *linearizer.read_log_id().log_id();
        self.0.grants.lock().confirm_term(committed.leader_id.term);
        Some(committed)
    }

    /// Waits until the last applied log ID satisfies `condition`, and returns that ID. Returns `None` if Raft stops.
    async fn await_applied(&self, condition: impl Fn(LogId) -> bool + Send + Sync) -> Option<LogId> {
        let wait = self.0.raft.wait(None);
        wait.metrics(|metrics| metrics.last_applied.is_some_and(&condition), "catalog lease").await.ok()?.last_applied
    }
}

#[tonic::async_trait]
impl LeaseService for CatalogLease {
    async fn grant(&self, holder: NodeId, committed: Option<LogId>) -> Result<wire::RenewLeaseResponse, Status> {
        let is_member = |node_id: NodeId| members(&self.0.raft).iter().any(|(member, _)| *member == node_id);
        if !is_member(holder) {
            // Only members are recorded as holding data. This distinguishes a former member from one that this node has
            // not learned of yet.
            if is_member(*self.0.raft.node_id()) && self.0.network.identity().holds_data(holder) {
                return Err(Status::failed_precondition(REMOVED));
            }
            return Err(Status::failed_precondition(format!("node {holder} is not a member of the cluster")));
        }
        self.0.grants.lock().record(holder);
        let deposed = || Status::unavailable("the leader could not confirm its leadership with a quorum");
        let own_entry = self.confirm_leadership().await.ok_or_else(deposed)?;
        let applied =
            self.await_applied(|applied| applied.leader_id >= own_entry.leader_id).await.ok_or_else(deposed)?;
        let summary = self.0.applied.lock();
        if let Some(committed) = committed.filter(|entry| summary.history.is_compatible(*entry) == Some(false)) {
            return Err(Divergence { leader: *self.0.raft.node_id(), committed }.into());
        }
        let catalog_version = summary.catalog_version.as_ref().map(log_id_to_wire);
        Ok(wire::RenewLeaseResponse { catalog_version, committed_index: applied.index })
    }

    async fn sync(&self, version: Option<LogId>) -> Result<(), Status> {
        let Some(version) = version.filter(|version| Some(*version) > *self.0.loaded.lock()) else { return Ok(()) };
        let raft = &self.0.raft;
        // Comparing log IDs is not enough, because they are ordered by term first. A diverged replica can have a higher
        // term but a lower index, or vice versa, so compare the indexes too.
        let includes = |applied: LogId| applied >= version && applied.index >= version.index;
        timeout(STEP_TIMEOUT, self.await_applied(includes)).await.ok().flatten().ok_or_else(|| {
            Status::unavailable(format!(
                "timed out waiting to apply log entry {} in namespace `default`",
                version.index
            ))
        })?;
        (self.0.reload)().await;
        // Check that the state machine is still running. If it has stopped, the reload above had no effect.
        let running = with_state(raft, |_| ()).await;
        running.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut loaded = self.0.loaded.lock();
        *loaded = Some(version).max(*loaded);
        Ok(())
    }
}
