//! Cluster bootstrap: all initial members form the cluster together, and only while none of them has data.
//!
//! A node with an empty disk cannot determine whether it is new or has lost its data. If two of three nodes lose their
//! disks, they still form a majority of the initial members. Under Raft's rules alone, they could elect a leader and
//! start a new, empty cluster while the third node still holds the old cluster's data. Two rules prevent this. A node
//! writes the initial membership only after all other initial members have reported that they have no data, and a node
//! without a log does not vote ([`crate::identity`]).
//!
//! # Correctness
//!
//! Each process generates a random nonce and announces it as long as its log holds nothing beyond the initial
//! membership. A bootstrapping node polls all other initial members in rounds, and proceeds when two consecutive rounds
//! return the same nonces. This proves that at some instant between the two rounds, all of these processes were running
//! and none had data. If anything had been committed earlier, no initial member still held it.
//!
//! A node persists the initial membership before it grants or requests votes. If it is stopped partway through the
//! bootstrap, it resumes under Raft's normal rules, regardless of the others' progress. If it loses its disk, it
//! restarts this protocol and finds that the others have data. (If they have none, nothing was committed, and they
//! bootstrap the cluster again.)
//!
//! An empty node that finds data on the others is either late, or lost its disk before the cluster recorded that it
//! held any. In the second case, a partial log would let it vote for a node that lacks entries it had acknowledged. It
//! is therefore *fenced*: it accepts no data until the leader has committed a barrier entry at its request. No earlier
//! process can have acknowledged that entry, so a majority without this node has it and every entry before it. That
//! majority rejects all earlier leaders and every candidate without those entries, whatever this node had promised.
//!
//! This protocol cannot tell a first start from the loss of all initial members' disks. The server rules that out
//! before it starts Raft, using a record that is kept outside the data directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Batch, Command, Identify};
use dwell_proto::peer::{AnnounceRequest, ProposeRequest};
use dwell_transport::logging::{Outage, list};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tonic::Code;

use crate::identity::ClusterId;
use crate::peer::PeerNetwork;
use crate::peer::announcements::{Announcement, Announcements, RESPONSE_TIMEOUT, fetch_announcement};
use crate::raft::handle::Raft;
use crate::runtime::tasks::TaskScope;
use crate::types::{NodeAddress, NodeId, TypeConfig};

/// The pause between polling rounds.
const INTERVAL: Duration = Duration::from_millis(50);
/// The time that a leader has to commit the barrier entry.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time to wait before logging that the bootstrap is blocked. It is long enough for nodes that start together to
/// finish bootstrapping.
const LOG_DELAY: Duration = Duration::from_secs(2);

/// The reason why the bootstrap cannot proceed yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BootstrapBlocker {
    /// The request was rejected by an initial member that already has data or is not the expected node.
    #[error("cannot bootstrap a cluster from an empty disk: another initial member rejected the request: {0}")]
    Refused(String),
    /// Another initial member already belongs to a cluster.
    #[error(
        "cannot bootstrap a cluster from an empty disk: node {node_id} already has data from cluster \
         {}", ClusterId(*.cluster_id)
    )]
    Formed {
        /// The node that has data.
        node_id: NodeId,
        /// The cluster that the data belongs to.
        cluster_id: u64,
    },
    /// Another initial member has a log but no cluster ID.
    #[error("cannot bootstrap a cluster from an empty disk: node {0} already has data")]
    HasLog(NodeId),
    /// Some initial members are unreachable and may have data.
    #[error(
        "cannot bootstrap a cluster from an empty disk: all initial members must be reachable, but these nodes are not \
         responding: {}", list(.0)
    )]
    Unreachable(Vec<NodeId>),
}

/// One node's side of the cluster bootstrap protocol.
#[derive(Clone)]
pub struct Bootstrap {
    raft: Raft,
    network: PeerNetwork,
    announcements: Announcements,
    node_id: NodeId,
    blocker: Arc<Mutex<Option<BootstrapBlocker>>>,
}

impl Bootstrap {
    pub(crate) fn new(raft: Raft, network: PeerNetwork, announcements: Announcements) -> Self {
        Self { node_id: *raft.node_id(), blocker: Arc::default(), raft, network, announcements }
    }

    /// Returns the reason why the bootstrap is blocked, or `None` if it is not blocked.
    pub fn blocker(&self) -> Option<BootstrapBlocker> {
        self.blocker.lock().clone()
    }

    /// Bootstraps the cluster, unless this node already has a Raft log. Bootstrapping completes immediately if this
    /// node is the only member. Otherwise, it continues in the background.
    pub(crate) async fn start(
        &self,
        tasks: &TaskScope,
        members: BTreeMap<NodeId, NodeAddress>,
    ) -> Result<(), BootstrapError> {
        let initialized = self.raft.is_initialized().await?;
        if initialized || members.is_empty() {
            return Ok(());
        }
        if members.keys().any(|node_id| *node_id != self.node_id) {
            self.network.identity().set_fenced(true);
            tasks.spawn(self.clone().agree(members));
            return Ok(());
        }
        self.initialize(members).await
    }

    /// Polls the other initial members until two consecutive rounds confirm that none of them has data. Stops early if
    /// a leader gives this node a log or Raft shuts down.
    async fn agree(self, members: BTreeMap<NodeId, NodeAddress>) {
        let mut before = None;
        let mut is_fenced = true;
        let mut blocked: Option<Blocked> = None;
        while self.raft.is_initialized().await.is_ok_and(|initialized| !initialized) {
            let response = self.poll_peers(&members).await;
            let now = evaluate(&response);
            match &now {
                Ok(numbers) if before.as_ref() == Some(numbers) => {
                    match self.initialize(members).await {
                        Ok(()) => {
                            tracing::info!("cluster bootstrapped: all initial members are reachable and have no data")
                        }
                        Err(error) => tracing::error!(%error, "cluster bootstrap failed"),
                    }
                    // Record the format that each member supports, so that the first log entry can adopt the newest
                    // common one.
                    for (node_id, announcement) in
                        response.into_iter().filter_map(|(id, response)| Some((id, response.ok()?)))
                    {
                        self.announcements.record(node_id, announcement);
                    }
                    break;
                }
                Ok(_) => {}
                Err(blocker) => log_if_persistent(&mut blocked, blocker),
            }
            *self.blocker.lock() = now.as_ref().err().cloned();
            let may_have_leader = !matches!(now, Ok(_) | Err(BootstrapBlocker::Unreachable(_)));
            if is_fenced && may_have_leader && self.commit_barrier(&members).await {
                is_fenced = false;
                self.network.identity().set_fenced(false);
            }
            before = now.ok();
            tokio::time::sleep(INTERVAL).await;
        }
        self.network.identity().set_fenced(false);
        *self.blocker.lock() = None;
    }

    /// Asks the other initial members to commit an entry that has no effect. Returns whether one of them has done so.
    async fn commit_barrier(&self, members: &BTreeMap<NodeId, NodeAddress>) -> bool {
        let mut calls = FuturesUnordered::new();
        for (node_id, address) in members {
            if *node_id != self.node_id {
                calls.push(tokio::time::timeout(BARRIER_TIMEOUT, self.propose_barrier(*node_id, &address.peer)));
            }
        }
        while let Some(outcome) = calls.next().await {
            if matches!(outcome, Ok(Ok(()))) {
                return true;
            }
        }
        false
    }

    async fn propose_barrier(&self, node_id: NodeId, address: &str) -> Result<(), tonic::Status> {
        let payload = Batch::encode(0_u64, [Command::Identify(Identify::default())]);
        let request = ProposeRequest { route: Some(self.network.route_to(node_id)), payload };
        self.network.links().calls(address)?.propose(request).await.map(drop)
    }

    async fn poll_peers(&self, members: &BTreeMap<NodeId, NodeAddress>) -> BTreeMap<NodeId, PollResult> {
        let others = members.iter().filter(|(node_id, _)| **node_id != self.node_id);
        let asked = others.map(|(node_id, address)| {
            let request = AnnounceRequest { route: Some(self.network.route_to(*node_id)), bootstraps: true };
            let node_id = *node_id;
            let address = address.peer.clone();
            let links = self.network.links().clone();
            async move {
                let answer = fetch_announcement(&links, &address, request, RESPONSE_TIMEOUT).await;
                (node_id, answer.map(|answer| answer.announcement))
            }
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Writes the initial membership. Every initial member writes the same member list. This is safe because openraft
    /// ensures that only one member becomes the leader.
    async fn initialize(&self, members: BTreeMap<NodeId, NodeAddress>) -> Result<(), BootstrapError> {
        self.network.identity().bootstraps(true);
        let initialized = self.raft.initialize(members).await;
        self.network.identity().bootstraps(initialized.is_ok());
        if initialized.is_ok() {
            self.network.identity().bootstrapped();
        }
        match initialized {
            // `NotAllowed` means that a leader has already contacted this node, so there is nothing left to initialize.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

type BootstrapError = RaftError<TypeConfig, InitializeError<TypeConfig>>;

/// The result of polling another initial member for its version and state.
type PollResult = Result<Announcement, tonic::Status>;

/// The current obstacle to the bootstrap, and what has been logged about it.
struct Blocked {
    blocker: BootstrapBlocker,
    outage: Outage,
    is_logged: bool,
}

/// Logs why the bootstrap is blocked once the same cause has persisted: first as information, and later as a warning.
fn log_if_persistent(blocked: &mut Option<Blocked>, blocker: &BootstrapBlocker) {
    match blocked {
        Some(known) if known.blocker == *blocker => {
            if known.outage.should_warn() {
                tracing::warn!(%blocker, "cluster bootstrap is blocked");
            } else if known.outage.elapsed() >= LOG_DELAY && !std::mem::replace(&mut known.is_logged, true) {
                tracing::info!(%blocker, "waiting to bootstrap the cluster");
            }
        }
        _ => *blocked = Some(Blocked { blocker: blocker.clone(), outage: Outage::begin(), is_logged: false }),
    }
}

/// Checks that all other initial members have reported that they hold no data. Returns their bootstrap nonces.
fn evaluate(response: &BTreeMap<NodeId, PollResult>) -> Result<BTreeMap<NodeId, u64>, BootstrapBlocker> {
    let mut numbers = BTreeMap::new();
    let mut unreachable = Vec::new();
    let mut begun = None;
    for (node_id, response) in response {
        match response {
            Ok(Announcement { cluster_id: Some(cluster_id), .. }) => {
                return Err(BootstrapBlocker::Formed { node_id: *node_id, cluster_id: *cluster_id });
            }
            Ok(Announcement { bootstrap: Some(number), .. }) => drop(numbers.insert(*node_id, *number)),
            Ok(_) => begun = begun.or(Some(*node_id)),
            Err(status) if status.code() == Code::FailedPrecondition => {
                return Err(BootstrapBlocker::Refused(status.message().to_owned()));
            }
            Err(_) => unreachable.push(*node_id),
        }
    }
    match begun {
        Some(node_id) => Err(BootstrapBlocker::HasLog(node_id)),
        None if !unreachable.is_empty() => Err(BootstrapBlocker::Unreachable(unreachable)),
        None => Ok(numbers),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn response(cluster_id: Option<u64>, bootstrap: Option<u64>) -> PollResult {
        Ok(Announcement { cluster_id, bootstrap, ..Announcement::default() })
    }

    fn of<const N: usize>(all: [PollResult; N]) -> Result<BTreeMap<NodeId, u64>, BootstrapBlocker> {
        evaluate(&(2..).zip(all).collect())
    }

    #[test]
    fn bootstrap_proceeds_when_no_member_has_data() {
        assert_eq!(of([response(None, Some(7)), response(None, Some(8))]), Ok([(2, 7), (3, 8)].into()));
        let unreachable = || Err(Status::unavailable("refused"));
        assert_eq!(of([response(None, Some(7)), unreachable()]), Err(BootstrapBlocker::Unreachable(vec![3])));
        assert_eq!(of([unreachable(), unreachable()]), Err(BootstrapBlocker::Unreachable(vec![2, 3])));
    }

    #[test]
    fn one_member_with_data_prevents_bootstrap() {
        let formed = BootstrapBlocker::Formed { node_id: 3, cluster_id: 9 };
        assert_eq!(of([response(None, Some(7)), response(Some(9), None)]), Err(formed));
        assert_eq!(of([response(None, None), Err(Status::unavailable("refused"))]), Err(BootstrapBlocker::HasLog(2)));
        let refused = of([Err(Status::unavailable("late")), Err(Status::failed_precondition("the cluster exists"))]);
        assert!(refused.unwrap_err().to_string().ends_with("rejected the request: the cluster exists"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_persistent_blocker_is_logged_and_later_becomes_a_warning() {
        let blocker = BootstrapBlocker::Unreachable(vec![2]);
        let mut blocked = None;
        let mut observe = || {
            log_if_persistent(&mut blocked, &blocker);
            let known = blocked.as_ref().unwrap();
            (known.is_logged, known.outage.has_warned())
        };
        assert_eq!(observe(), (false, false));
        assert_eq!(observe(), (false, false));

        tokio::time::advance(LOG_DELAY).await;
        assert_eq!(observe(), (true, false));

        tokio::time::advance(dwell_transport::logging::WARNING_DELAY).await;
        assert_eq!(observe(), (true, true));
    }
}
