//! The cluster ID, which prevents nodes of different clusters from communicating even if their node IDs and addresses
//! match.
//!
//! The first leader commits the cluster ID. Every member stores it with its data, and every peer call carries it. The
//! group also records which nodes hold data (see [`dwell_machine::Identify`]). If such a node returns with an empty
//! disk, it has lost its votes and the entries that it acknowledged.
//!
//! # Correctness
//!
//! A node that started with an empty disk grants no votes until it has a log, because it may have been a voter before
//! its disk was lost. It obtains a log either by bootstrapping a cluster with all initial members
//! ([`crate::cluster::bootstrap`]) or from a leader that other nodes elected. The leader's calls indicate whether the
//! node is recorded as holding data. If it is, the node accepts nothing and exits.
//!
//! The record follows a node's first write, so it cannot cover an initial member's first entries. The bootstrap
//! protocol does that. In all other cases, the cluster [waits for the record](ClusterIdentity::awaits_record).
//!
//! The leader of a newly bootstrapped cluster briefly has no cluster ID to send. The same is true of a leader in this
//! node's own cluster that has not applied the ID yet, so the two can be told apart only by their logs
//! ([`crate::peer`]). Once a leader sends a different cluster ID, this node rejects all further calls from it and no
//! longer treats it as the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use dwell_machine::limits::HOLDERS_MAX;
use dwell_proto::peer::Route;
use parking_lot::RwLock;
use tokio::sync::watch;

use crate::types::NodeId;

/// An error from the check that a peer, or this node's stored data, belongs to the expected cluster.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The caller belongs to another cluster. The clusters may share node IDs, or an address may have been reused.
    #[error(
        "node {node} belongs to cluster {own:016x}, but was contacted by node {caller} of cluster {other:016x}; check \
         the addresses and data directories of both nodes"
    )]
    Foreign {
        /// The receiving node.
        node: NodeId,
        /// The receiving node's cluster ID.
        own: u64,
        /// The calling node.
        caller: NodeId,
        /// The caller's cluster ID.
        other: u64,
    },
    /// A node has lost its disk or was started with the wrong data directory.
    #[error(
        "node {node} cannot safely rejoin cluster {cluster:016x} with an empty disk: its data and Raft vote records \
         are missing. Restart the node with its original data directory. If the data is lost, remove the node and add \
         a replacement with a new node ID"
    )]
    Forgotten {
        /// The node with the empty disk.
        node: NodeId,
        /// The cluster whose data the node held.
        cluster: u64,
    },
    /// A node with an empty disk received a vote request. The node cannot vote, because it may already have voted
    /// before its disk was lost.
    #[error("node {node} has an empty disk and cannot vote until it has joined cluster {cluster:016x}")]
    NotJoined {
        /// The receiving node.
        node: NodeId,
        /// The candidate's cluster ID.
        cluster: u64,
    },
    /// A node with an empty disk received a vote request, and neither node has a cluster ID.
    #[error(
        "node {node} has an empty disk and cannot vote until cluster bootstrap completes (all initial members are \
         required)"
    )]
    NotBootstrapped {
        /// The receiving node.
        node: NodeId,
    },
    /// A leader sent data to an initial member with an empty disk, whose lost data the cluster may still depend on.
    #[error("node {node} has an empty disk and accepts no data until a majority has committed an entry without it")]
    Fenced {
        /// The receiving node.
        node: NodeId,
    },
    /// An existing cluster contacted a bootstrapping node. Either an address was reused, or a second cluster is being
    /// bootstrapped after data loss.
    #[error(
        "node {node} is bootstrapping a new cluster, but received a request from node {caller} of existing cluster \
         {other:016x}"
    )]
    BootstrapNode {
        /// The receiving node.
        node: NodeId,
        /// The calling node.
        caller: NodeId,
        /// The caller's cluster ID.
        other: u64,
    },
    /// A member tried to bootstrap a cluster that already exists.
    #[error(
        "cluster {cluster:016x} already exists; node {caller} is a member and must wait for the leader instead of \
         bootstrapping a new cluster"
    )]
    Formed {
        /// The calling node.
        caller: NodeId,
        /// The receiving node's cluster ID.
        cluster: u64,
    },
    /// A snapshot arrived without a cluster ID, so it may come from another cluster.
    #[error(
        "snapshot rejected: cannot verify that node {caller} belongs to cluster {cluster:016x} (the node has no \
         cluster ID yet)"
    )]
    Unnamed {
        /// The calling node.
        caller: NodeId,
        /// The receiving node's cluster ID.
        cluster: u64,
    },
    /// A node that is not a member tried to bootstrap the cluster a second time.
    #[error(
        "cluster {cluster:016x} already exists, and node {caller} is not a member; configure the node with `join` \
         instead of `members`, start it with an empty data directory, then run `dwell cluster add`"
    )]
    NotMember {
        /// The calling node.
        caller: NodeId,
        /// The receiving node's cluster ID.
        cluster: u64,
    },
    /// The data directory contains files from nodes of two different clusters.
    #[error("the data directory belongs to cluster {stored:016x}, but contains state from cluster {found:016x}")]
    Mixed {
        /// The cluster ID recorded in the data directory.
        stored: u64,
        /// The cluster ID in the replicated state.
        found: u64,
    },
}

/// The purpose of a request from a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A vote request or a leadership transfer.
    Election,
    /// A request to take part in bootstrapping a new cluster.
    Bootstrap,
    /// A stream of log entries and heartbeats.
    Append,
    /// A snapshot, which replaces the receiver's entire state.
    Snapshot,
    /// Any other request.
    Other,
}

type Persist = Box<dyn Fn(u64) -> io::Result<()> + Send + Sync>;

/// The identity of the cluster that a node belongs to, if known. Cheap to clone.
#[derive(Clone)]
pub struct ClusterIdentity {
    inner: Arc<Inner>,
}

struct Inner {
    known: RwLock<Known>,
    /// The callback that stores the cluster ID durably.
    persist: Persist,
    /// The random cluster ID to propose if this node becomes the leader and the cluster does not have an ID yet.
    fresh: u64,
    fatal_error: watch::Sender<Option<IdentityError>>,
    /// The IDs of peers that are listed as members but report belonging to another cluster.
    foreign: watch::Sender<BTreeSet<NodeId>>,
}

#[derive(Debug, Default)]
struct Known {
    /// The cluster ID, or 0 if it is not known yet.
    id: u64,
    began_empty: bool,
    is_fenced: bool,
    bootstraps: bool,
    holders: BTreeSet<NodeId>,
}

impl ClusterIdentity {
    /// Creates an identity from the stored cluster ID `id`, if any.
    ///
    /// `fresh` is a random number that becomes the cluster ID if this node leads a cluster that has no ID yet. The
    /// `persist` callback stores the cluster ID durably.
    pub fn new(
        id: Option<u64>,
        fresh: u64,
        persist: impl Fn(u64) -> io::Result<()> + Send + Sync + 'static,
    ) -> ClusterIdentity {
        let known = Known { id: id.unwrap_or(0), ..Known::default() };
        let (fatal_error, _) = watch::channel(None);
        let (foreign, _) = watch::channel(BTreeSet::new());
        let inner =
            Inner { known: RwLock::new(known), persist: Box::new(persist), fresh: fresh.max(1), fatal_error, foreign };
        ClusterIdentity { inner: Arc::new(inner) }
    }

    /// Returns the cluster ID once it has been stored durably.
    pub fn id(&self) -> Option<u64> {
        Some(self.inner.known.read().id).filter(|id| *id != 0)
    }

    /// Returns the cluster ID that this node, as the leader, expects in forwarded requests.
    ///
    /// If no ID is stored locally yet, returns the ID that this node proposes for a new cluster, because followers may
    /// apply that ID before the leader does.
    pub fn id_as_leader(&self) -> u64 {
        self.id().unwrap_or(self.inner.fresh)
    }

    /// Waits for a fatal identity error. Such an error means that this node's data was lost or belongs to another
    /// cluster, so the node must shut down.
    pub async fn fatal_error(&self) -> IdentityError {
        let mut fatal_error = self.inner.fatal_error.subscribe();
        match fatal_error.wait_for(Option::is_some).await.map(|found| found.clone()) {
            Ok(Some(found)) => found,
            _ => std::future::pending().await,
        }
    }

    /// Returns the random number that this process uses as both its proposed cluster ID and its bootstrap nonce.
    pub(crate) fn fresh(&self) -> u64 {
        self.inner.fresh
    }

    /// Returns whether the peer with ID `node` has reported that it belongs to a different cluster.
    pub fn is_foreign(&self, node: NodeId) -> bool {
        self.inner.foreign.borrow().contains(&node)
    }

    /// Subscribes to changes in the set of foreign peers. A foreign peer is listed as a member of this cluster, but
    /// reports that it belongs to another cluster.
    pub(crate) fn foreign(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.inner.foreign.subscribe()
    }

    /// Records that this node started with an empty Raft log and state store, and is not recovering from corruption.
    pub(crate) fn began_empty(&self) {
        self.inner.known.write().began_empty = true;
    }

    /// Records whether this node writes the initial membership itself instead of receiving it from a leader.
    pub(crate) fn bootstraps(&self, bootstraps: bool) {
        self.inner.known.write().bootstraps = bootstraps;
    }

    /// Records that this node has written the initial membership. It can vote from now on, even while its log is empty.
    ///
    /// Each member's first entry has its own node ID, so the first leader truncates the logs of all others. If it lost the
    /// leadership just then, they could otherwise never elect another.
    pub(crate) fn bootstrapped(&self) {
        self.inner.known.write().began_empty = false;
    }

    /// Sets whether this node rejects log entries and snapshots. See [`crate::cluster::bootstrap`].
    pub(crate) fn set_fenced(&self, is_fenced: bool) {
        self.inner.known.write().is_fenced = is_fenced;
    }

    /// Returns whether the cluster's records show that the node has ever stored data.
    pub fn holds_data(&self, node: NodeId) -> bool {
        self.inner.known.read().holders.contains(&node)
    }

    /// Returns whether the node has yet to be recorded as holding data. Until then, the loss of its disk would go
    /// unnoticed, so it must not be promoted or create a namespace replica. Returns `false` once the list is full.
    pub fn awaits_record(&self, node: NodeId) -> bool {
        let known = self.inner.known.read();
        !known.holders.contains(&node) && known.holders.len() < HOLDERS_MAX
    }

    /// Copies the cluster ID and the list of nodes that hold data (`holders`) from the state machine.
    pub(crate) fn learn(&self, id: Option<u64>, holders: &[NodeId]) {
        let Some(id) = id else { return };
        let stored = self.inner.known.read().id;
        if stored != 0 && stored != id {
            return self.report(IdentityError::Mixed { stored, found: id });
        }
        if stored == 0 {
            if let Err(error) = (self.inner.persist)(id) {
                tracing::warn!(%error, "failed to store the cluster ID");
                return;
            }
            tracing::info!(cluster_id = %ClusterId(id), "stored the cluster ID");
        }
        let mut known = self.inner.known.write();
        known.id = id;
        if known.holders.len() != holders.len() {
            known.holders = holders.iter().copied().collect();
        }
    }

    /// Adds the cluster ID to an outgoing peer request. Also sets a flag if the cluster's records show that the
    /// receiving node holds data.
    pub(crate) fn stamp(&self, route: Route) -> Route {
        let known = self.inner.known.read();
        Route { cluster_id: known.id, to_holds_data: known.holders.contains(&route.to_node_id), ..route }
    }

    /// Checks whether this node may handle a request from a peer. `has_log` indicates that this node has a Raft log,
    /// and `is_member` checks a node ID against the membership in that log.
    pub(crate) fn admit(
        &self,
        route: &Route,
        purpose: Purpose,
        has_log: bool,
        is_member: impl Fn(NodeId) -> bool,
    ) -> Result<(), IdentityError> {
        let (own, began_empty, bootstraps, is_fenced) = {
            let known = self.inner.known.read();
            (known.id, known.began_empty, known.bootstraps, known.is_fenced)
        };
        let node = route.to_node_id;
        let caller = route.from_node_id;
        let has_vote = has_log || !began_empty;
        let rejects_data = is_fenced && matches!(purpose, Purpose::Append | Purpose::Snapshot);
        match (own, route.cluster_id) {
            (0, 0) if purpose == Purpose::Election && !has_vote => Err(IdentityError::NotBootstrapped { node }),
            (0, 0) if rejects_data => Err(IdentityError::Fenced { node }),
            (0, 0) => Ok(()),
            // The sender claims that this node holds data. A cluster records that only after the node has reported the
            // cluster's ID, but this node has no cluster ID yet. The sender must therefore belong to another cluster.
            (0, other) if bootstraps && route.to_holds_data => {
                Err(IdentityError::BootstrapNode { node, caller, other })
            }
            (0, cluster) if began_empty && route.to_holds_data => {
                let forgotten = IdentityError::Forgotten { node, cluster };
                self.report(forgotten.clone());
                Err(forgotten)
            }
            (0, cluster) if purpose == Purpose::Election && !has_vote => {
                Err(IdentityError::NotJoined { node, cluster })
            }
            (0, _) if rejects_data => Err(IdentityError::Fenced { node }),
            (0, _) => Ok(()),
            (cluster, 0) => match purpose {
                Purpose::Append | Purpose::Other => Ok(()),
                Purpose::Snapshot => Err(IdentityError::Unnamed { caller, cluster }),
                Purpose::Election | Purpose::Bootstrap if !is_member(caller) => {
                    Err(IdentityError::NotMember { caller, cluster })
                }
                Purpose::Election | Purpose::Bootstrap if self.holds_data(caller) => {
                    Err(IdentityError::Forgotten { node: caller, cluster })
                }
                Purpose::Election => Ok(()),
                Purpose::Bootstrap => Err(IdentityError::Formed { caller, cluster }),
            },
            (own, other) => {
                let is_foreign = own != other;
                if is_foreign != self.is_foreign(caller) {
                    self.set_foreign(caller, is_foreign && is_member(caller));
                }
                if is_foreign { Err(IdentityError::Foreign { node, own, caller, other }) } else { Ok(()) }
            }
        }
    }

    fn set_foreign(&self, node: NodeId, is_foreign: bool) {
        self.inner.foreign.send_if_modified(|foreign| match is_foreign {
            true => foreign.insert(node),
            false => foreign.remove(&node),
        });
    }

    fn report(&self, fatal_error: IdentityError) {
        self.inner.fatal_error.send_if_modified(|found| found.is_none() && found.replace(fatal_error).is_none());
    }
}

impl Default for ClusterIdentity {
    /// Returns an identity that has no cluster ID and persists nothing.
    fn default() -> ClusterIdentity {
        ClusterIdentity::new(None, 1, |_| Ok(()))
    }
}

impl fmt::Debug for ClusterIdentity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("ClusterIdentity").field(&self.id()).finish()
    }
}

/// A cluster ID that displays as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(id: u64) -> ClusterIdentity {
        ClusterIdentity::new(Some(id).filter(|id| *id != 0), 9, |_| Ok(()))
    }

    fn admitted(own: &ClusterIdentity, caller: &ClusterIdentity, purpose: Purpose) -> Result<(), IdentityError> {
        let route = Route { group_id: 1, from_node_id: 1, to_node_id: 2, ..Route::default() };
        own.admit(&caller.stamp(route), purpose, false, |_| true)
    }

    #[test]
    fn only_nodes_of_different_clusters_reject_each_other() {
        for purpose in [Purpose::Election, Purpose::Bootstrap, Purpose::Snapshot, Purpose::Other] {
            assert_eq!(admitted(&of(0), &of(0), purpose), Ok(()));
            assert_eq!(admitted(&of(7), &of(7), purpose), Ok(()));
            let foreign = IdentityError::Foreign { node: 2, own: 7, caller: 1, other: 8 };
            assert_eq!(admitted(&of(7), &of(8), purpose), Err(foreign));
        }
    }

    #[test]
    fn a_node_awaits_its_record_unless_the_list_is_full() {
        let identity = of(7);
        identity.learn(Some(7), &[2]);
        assert!(identity.awaits_record(1) && !identity.awaits_record(2));
        identity.learn(Some(7), &(2..).take(HOLDERS_MAX).collect::<Vec<_>>());
        assert!(!identity.awaits_record(1));
    }

    #[test]
    fn a_fenced_node_rejects_data_and_still_learns_that_it_lost_its_disk() {
        let empty = of(0);
        let informed = of(7);
        empty.began_empty();
        empty.set_fenced(true);
        for leader in [of(0), of(7)] {
            for purpose in [Purpose::Append, Purpose::Snapshot] {
                assert_eq!(admitted(&empty, &leader, purpose), Err(IdentityError::Fenced { node: 2 }));
            }
            assert_eq!(admitted(&empty, &leader, Purpose::Other), Ok(()));
        }
        informed.learn(Some(7), &[2]);
        assert_eq!(admitted(&empty, &informed, Purpose::Append), Err(IdentityError::Forgotten { node: 2, cluster: 7 }));
        empty.set_fenced(false);
        assert_eq!(admitted(&empty, &of(7), Purpose::Append), Ok(()));
    }

    #[test]
    fn a_bootstrapped_node_votes_although_the_first_leader_has_truncated_its_log() {
        let member = of(0);
        member.began_empty();
        member.bootstrapped();
        assert_eq!(admitted(&member, &of(0), Purpose::Election), Ok(()));
    }

    #[test]
    fn a_node_with_an_empty_disk_accepts_data_but_cannot_vote_until_it_joins() {
        let empty = of(0);
        empty.began_empty();
        assert_eq!(admitted(&empty, &of(7), Purpose::Other), Ok(()));
        let refused = admitted(&empty, &of(7), Purpose::Election);
        assert_eq!(refused, Err(IdentityError::NotJoined { node: 2, cluster: 7 }));
        let refused = admitted(&empty, &of(0), Purpose::Election);
        assert_eq!(refused, Err(IdentityError::NotBootstrapped { node: 2 }));
        // The node can vote once it has a Raft log, whether it received the log from a leader or created it during
        // bootstrap.
        for cluster_id in [0, 7] {
            let route = Route { cluster_id, from_node_id: 1, to_node_id: 2, ..Route::default() };
            assert_eq!(empty.admit(&route, Purpose::Election, true, |_| true), Ok(()));
        }
        empty.learn(Some(7), &[]);
        assert_eq!(admitted(&empty, &of(7), Purpose::Election), Ok(()));
    }

    #[test]
    fn a_member_with_cluster_data_blocks_the_bootstrap() {
        let holder = of(7);
        holder.learn(Some(7), &[2, 3]);
        let refusal = |caller, purpose| {
            let route = Route { from_node_id: caller, to_node_id: 2, ..Route::default() };
            holder.admit(&route, purpose, true, |node| node < 5).unwrap_err()
        };
        assert_eq!(refusal(3, Purpose::Bootstrap), IdentityError::Forgotten { node: 3, cluster: 7 });
        assert_eq!(refusal(4, Purpose::Bootstrap), IdentityError::Formed { caller: 4, cluster: 7 });
        assert_eq!(refusal(5, Purpose::Bootstrap), IdentityError::NotMember { caller: 5, cluster: 7 });
        assert_eq!(refusal(4, Purpose::Snapshot), IdentityError::Unnamed { caller: 4, cluster: 7 });
    }

    #[test]
    fn a_member_is_marked_foreign_until_it_returns() {
        let own = of(7);
        assert!(admitted(&own, &of(8), Purpose::Other).is_err() && own.is_foreign(1));
        assert!(admitted(&own, &of(0), Purpose::Other).is_ok() && own.is_foreign(1), "should remain foreign");
        assert!(admitted(&own, &of(7), Purpose::Other).is_ok() && !own.is_foreign(1));
        let route = Route { cluster_id: 8, from_node_id: 9, to_node_id: 2, ..Route::default() };
        assert!(own.admit(&route, Purpose::Other, true, |_| false).is_err() && !own.is_foreign(9), "not a member");
    }

    #[tokio::test]
    async fn a_member_that_lost_its_disk_rejects_calls_and_fails() {
        let empty = of(0);
        let leader = of(7);
        empty.began_empty();
        leader.learn(Some(7), &[1, 2]);
        let forgotten = IdentityError::Forgotten { node: 2, cluster: 7 };
        assert_eq!(admitted(&empty, &leader, Purpose::Other), Err(forgotten.clone()));
        assert_eq!(empty.fatal_error().await, forgotten);
        // The node that lost its disk cannot obtain votes either.
        let voter = of(7);
        voter.learn(Some(7), &[1, 2]);
        let refused = admitted(&voter, &of(0), Purpose::Election);
        assert_eq!(refused, Err(IdentityError::Forgotten { node: 1, cluster: 7 }));
    }

    #[test]
    fn a_bootstrapping_node_survives_calls_from_another_cluster() {
        let bootstrap_node = of(0);
        let other = of(7);
        bootstrap_node.began_empty();
        bootstrap_node.bootstraps(true);
        other.learn(Some(7), &[1, 2]);
        for purpose in [Purpose::Election, Purpose::Other] {
            let refused = admitted(&bootstrap_node, &other, purpose);
            assert_eq!(refused, Err(IdentityError::BootstrapNode { node: 2, caller: 1, other: 7 }));
        }
        assert_eq!(*bootstrap_node.inner.fatal_error.borrow(), None);
    }

    #[test]
    fn a_node_with_data_but_no_cluster_id_votes_and_adopts_an_id() {
        let old = of(0);
        assert_eq!(admitted(&old, &of(7), Purpose::Election), Ok(()));
        old.learn(Some(7), &[2]);
        assert_eq!(old.id(), Some(7));
    }

    #[test]
    fn a_non_member_that_bootstraps_a_second_cluster_gets_no_votes() {
        let route = Route { from_node_id: 4, to_node_id: 2, ..Route::default() };
        let refused = of(7).admit(&route, Purpose::Election, true, |node| node < 4);
        assert_eq!(refused, Err(IdentityError::NotMember { caller: 4, cluster: 7 }));
    }

    #[tokio::test]
    async fn the_cluster_id_is_persisted_before_use_and_never_changes() {
        let failing = ClusterIdentity::new(None, 9, |_| Err(io::Error::other("full")));
        failing.learn(Some(7), &[]);
        assert_eq!(failing.id(), None);
        let identity = of(7);
        identity.learn(Some(8), &[]);
        assert_eq!(
            (identity.id(), identity.fatal_error().await),
            (Some(7), IdentityError::Mixed { stored: 7, found: 8 })
        );
    }
}
