//! The implementation of openraft's network traits.

use std::num::NonZeroU64;

use dwell_proto::peer as wire;
use dwell_storage::snapshot::Snapshot;
use futures::Stream;
use openraft::base::BoxFuture;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};

use super::apply_lag::ApplyLag;
use super::backoff::{self, Retry};
use super::client::{PeerClient, invalid_response};
use super::convert::{transfer_request_to_wire, transfer_response_from_wire};
use super::leader_progress::LeaderProgress;
use super::links::PeerLinks;
use super::replication::send::{AppendAnswers, stream_append};
use super::snapshot_transfer::send::send_snapshot;
use crate::identity::ClusterIdentity;
use crate::raft::accepted_loss::AcceptedLoss;
use crate::raft::handle::Raft;
use crate::raft::log_retention::LogRetention;
use crate::types::{GroupId, NodeAddress, NodeId, TypeConfig, Vote};

/// The network layer that a Raft group uses to send requests to other nodes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct PeerNetwork {
    links: PeerLinks,
    group: GroupId,
    node: NodeId,
    identity: ClusterIdentity,
    retention: LogRetention,
    progress: LeaderProgress,
    apply_lag: ApplyLag,
    accepted_loss: AcceptedLoss,
    snapshot_bytes_per_second: Option<NonZeroU64>,
}

impl PeerNetwork {
    /// Creates the network for `group` on the local node `node`.
    pub fn new(links: PeerLinks, group: GroupId, node: NodeId) -> Self {
        Self {
            links,
            group,
            node,
            identity: ClusterIdentity::default(),
            retention: LogRetention::default(),
            progress: LeaderProgress::default(),
            apply_lag: ApplyLag::default(),
            accepted_loss: AcceptedLoss::default(),
            snapshot_bytes_per_second: None,
        }
    }

    /// Sets the rate limit for each snapshot transfer. 0 means unlimited.
    pub(crate) fn throttled(self, bytes_per_second: u64) -> Self {
        Self { snapshot_bytes_per_second: NonZeroU64::new(bytes_per_second), ..self }
    }

    /// Sets the handle used to postpone log purges during slow snapshot transfers.
    pub(crate) fn with_log_retention(self, retention: LogRetention) -> Self {
        Self { retention, ..self }
    }

    /// Sets where to record the data loss that voters report.
    pub fn with_accepted_loss(self, accepted_loss: AcceptedLoss) -> Self {
        Self { accepted_loss, ..self }
    }

    /// Lets this network and its clones read the progress of `raft`, on which replication depends.
    pub fn report_progress(&self, raft: &Raft) {
        self.progress.follow(raft);
    }

    /// Attaches this node's cluster ID to every outgoing request.
    pub fn identified(self, identity: ClusterIdentity) -> Self {
        Self { identity, ..self }
    }

    /// Returns the routing header for a request to another member.
    pub(crate) fn route_to(&self, to_node_id: NodeId) -> wire::Route {
        let group_id = self.group;
        let from_node_id = self.node;
        self.identity.stamp(wire::Route {
            group_id,
            from_node_id,
            to_node_id,
            command_format: dwell_machine::COMMAND_FORMAT,
            ..wire::Route::default()
        })
    }

    pub(crate) fn group_id(&self) -> GroupId {
        self.group
    }

    pub(crate) fn identity(&self) -> &ClusterIdentity {
        &self.identity
    }

    pub(crate) fn apply_lag(&self) -> &ApplyLag {
        &self.apply_lag
    }

    pub(crate) fn links(&self) -> &PeerLinks {
        &self.links
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerClient;

    async fn new_client(&mut self, target: NodeId, node: &NodeAddress) -> PeerClient {
        PeerClient {
            link: self.links.link(&node.peer),
            route: self.route_to(target),
            identity: self.identity.clone(),
            retry: Retry::for_group(self.group),
            retention: self.retention.clone(),
            progress: self.progress.clone(),
            apply_lag: self.apply_lag.clone(),
            accepted_loss: self.accepted_loss.clone(),
            snapshot_bytes_per_second: self.snapshot_bytes_per_second,
        }
    }
}

impl NetStreamAppend<TypeConfig> for PeerClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendAnswers<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(stream_append(self, input))
    }
}

impl NetVote<TypeConfig> for PeerClient {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(&request, false, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(&request, true, &option).await
    }
}

impl NetSnapshot<TypeConfig> for PeerClient {
    type SnapshotData = Snapshot;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::alias::SnapshotOf<TypeConfig, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            answer = send_snapshot(self, vote, snapshot.snapshot, &option) => answer,
        }
    }
}

impl NetTransferLeader<TypeConfig> for PeerClient {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.link()?.calls();
        let message = transfer_request_to_wire(self.route(), &request);
        let answer = self.answer(RPCTypes::TransferLeader, option.soft_ttl(), client.transfer_leader(message)).await?;
        Ok(transfer_response_from_wire(answer).map_err(invalid_response)?)
    }
}

impl NetBackoff<TypeConfig> for PeerClient {
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(backoff::delays()))
    }
}
