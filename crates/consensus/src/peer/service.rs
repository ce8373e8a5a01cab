//! The gRPC handlers of the peer protocol.

use std::time::Duration;

use dwell_machine::Batch;
use dwell_proto::peer as wire;
use dwell_proto::peer::raft_server::Raft as RaftService;
use dwell_transport::Remote;
use futures::StreamExt;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::convert::{
    log_id_to_wire, optional_log_id, stopped, transfer_request_from_wire, transfer_response_to_wire,
    vote_request_from_wire, vote_response_to_wire,
};
use super::groups::{PeerGroup, PeerGroups};
use super::{log_position, log_reads, replication, snapshot_transfer};
use crate::identity::Purpose;
use crate::raft::timers::TimerMode;

/// The version of the empty report that a removed node gets.
const REMOVAL_VERSION: u64 = 0;

/// The service that handles peer requests for all Raft groups on this node.
#[derive(Clone)]
pub(super) struct PeerService {
    pub groups: PeerGroups,
}

impl PeerService {
    /// Answers the poll of a host outside the cluster. Its request is not trusted, so it must have no effect.
    async fn report_removal(&self, request: wire::ReportRequest) -> Result<wire::ReportResponse, Status> {
        let route = request.route.ok_or_else(unknown_peer)?;
        let membership = optional_log_id(request.membership, "membership")?.ok_or_else(unknown_peer)?;
        let group = self.groups.system_group(&route).ok_or_else(unknown_peer)?;
        if request.known_version == Some(REMOVAL_VERSION) {
            tokio::time::sleep(poll_duration(&group)).await;
        }
        if !group.has_removed(route.from_node_id, membership) {
            return Err(unknown_peer());
        }
        let report = Some(wire::Report::default());
        Ok(wire::ReportResponse {
            version: REMOVAL_VERSION,
            report,
            caller_is_removed: true,
            newer_members: Vec::new(),
        })
    }
}

#[tonic::async_trait]
impl RaftService for PeerService {
    async fn vote(&self, request: Request<wire::VoteRequest>) -> Result<Response<wire::VoteResponse>, Status> {
        let message = request.into_inner();
        let group = self.groups.route(message.route.as_ref(), Purpose::Election)?;
        if !group.gate.admits(optional_log_id(message.last_log_id, "last_log_id")?) {
            refuse_recovering(&group)?;
        }
        let pre_vote = message.pre_vote;
        if pre_vote && group.timers.mode() == TimerMode::Suspended {
            // Reject the pre-vote, so that a single disconnected node cannot depose a healthy leader. The leader lease
            // normally prevents this, but the lease is not renewed while heartbeats are suspended.
            return Err(Status::unavailable(format!("pre-vote rejected: node {} has an active leader", group.node)));
        }
        let request = vote_request_from_wire(message, group.node)?;
        let answer = if pre_vote { group.raft.pre_vote(request).await } else { group.raft.vote(request).await };
        Ok(Response::new(vote_response_to_wire(&answer.map_err(stopped)?, group.gate.accepted_loss().term())))
    }

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<BoxStream<'static, Result<wire::AppendResponse, Status>>>, Status> {
        let mut messages = request.into_inner();
        let first = messages.message().await?.and_then(|message| message.part);
        let Some(wire::append_request::Part::Begin(route)) = first else {
            return Err(Status::invalid_argument("an append stream must start with a `begin` message"));
        };
        let group = self.groups.route(Some(&route), Purpose::Append)?;
        Ok(Response::new(replication::receive::append(group, route.from_node_id, messages).boxed()))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Result<Response<wire::InstallSnapshotResponse>, Status> {
        let mut parts = request.into_inner();
        let first = parts.message().await?.and_then(|message| message.part);
        let Some(wire::snapshot_part::Part::Begin(begin)) = first else {
            return Err(Status::invalid_argument("a snapshot stream must start with a `begin` message"));
        };
        let group = self.groups.route(begin.route.as_ref(), Purpose::Snapshot)?;
        Ok(Response::new(snapshot_transfer::receive::install_snapshot(&group, begin, parts).await?))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let message = request.into_inner();
        let group = self.groups.route(message.route.as_ref(), Purpose::Election)?;
        refuse_recovering(&group)?;
        let request = transfer_request_from_wire(message, group.node)?;
        let answer = group.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(Response::new(transfer_response_to_wire(&answer)))
    }

    async fn position(
        &self,
        request: Request<wire::PositionRequest>,
    ) -> Result<Response<wire::PositionResponse>, Status> {
        let group = self.groups.route(request.into_inner().route.as_ref(), Purpose::Other)?;
        Ok(Response::new(log_position::answer(&group).await?))
    }

    async fn read_log(
        &self,
        request: Request<wire::ReadLogRequest>,
    ) -> Result<Response<wire::ReadLogResponse>, Status> {
        let request = request.into_inner();
        let group = self.groups.route(request.route.as_ref(), Purpose::Other)?;
        Ok(Response::new(log_reads::answer(&group, request).await?))
    }

    async fn announce(
        &self,
        request: Request<wire::AnnounceRequest>,
    ) -> Result<Response<wire::AnnounceResponse>, Status> {
        let request = request.into_inner();
        let purpose = if request.bootstraps { Purpose::Bootstrap } else { Purpose::Other };
        let group = self.groups.route(request.route.as_ref(), purpose)?;
        Ok(Response::new(group.announce().await))
    }

    async fn sync_catalog(
        &self,
        request: Request<wire::SyncCatalogRequest>,
    ) -> Result<Response<wire::SyncCatalogResponse>, Status> {
        let wire::SyncCatalogRequest { route, entry } = request.into_inner();
        self.groups.route(route.as_ref(), Purpose::Other)?;
        let entry = optional_log_id(entry, "entry")?.ok_or_else(|| Status::invalid_argument("`entry` is missing"))?;
        self.groups.catalog()?.sync(entry).await?;
        Ok(Response::new(wire::SyncCatalogResponse {}))
    }

    async fn propose(&self, request: Request<wire::ProposeRequest>) -> Result<Response<wire::ProposeResponse>, Status> {
        let wire::ProposeRequest { route, payload } = request.into_inner();
        let group = self.groups.route(route.as_ref(), Purpose::Other)?;
        let (_, commands) = Batch::decode(payload).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let [command] =
            <[_; 1]>::try_from(commands).map_err(|_| Status::invalid_argument("`payload` must contain one command"))?;
        // A fenced node knows only the initial members, and the leader may have joined later. The forwarded call
        // carries the cluster ID, so it is not forwarded again.
        let forwards = route.is_some_and(|route| route.cluster_id == 0) && group.identity.id().is_some();
        let catalog = self.groups.catalog()?;
        let entry = if forwards { catalog.propose_at_leader(command).await? } else { catalog.propose(command).await? };
        Ok(Response::new(wire::ProposeResponse { entry: Some(log_id_to_wire(&entry)) }))
    }

    async fn report(&self, request: Request<wire::ReportRequest>) -> Result<Response<wire::ReportResponse>, Status> {
        if request.extensions().get::<Remote>().is_none_or(Remote::is_unknown_peer) {
            return self.report_removal(request.into_inner()).await.map(Response::new);
        }
        let wire::ReportRequest { route, known_version, membership } = request.into_inner();
        let membership = optional_log_id(membership, "membership")?;
        let group = self.groups.route(route.as_ref(), Purpose::Other)?;
        let (version, report) = match self.groups.reports.wait_for_change(known_version, poll_duration(&group)).await {
            Some((version, report)) => (version, Some(wire::Report::clone(&report))),
            None => (known_version.unwrap_or_default(), None),
        };
        let caller = route.unwrap_or_default().from_node_id;
        let caller_is_removed = membership.is_some_and(|membership| group.has_removed(caller, membership));
        let newer_members = group.members_newer_than(membership);
        Ok(Response::new(wire::ReportResponse { version, report, caller_is_removed, newer_members }))
    }
}

/// Returns the error for a call from a host outside the cluster. It is retryable, because this node may be behind, and
/// because the client of a forwarded call must try another node.
pub(super) fn unknown_peer() -> Status {
    Status::unavailable("the calling node's certificate is not valid for the host of any known cluster member")
}

/// Returns how long a poll waits for a new report.
fn poll_duration(group: &PeerGroup) -> Duration {
    Duration::from_millis(group.raft.config().heartbeat_interval * 2)
}

/// Rejects an election request if the local replica is recovering. Such a replica must not take part in elections,
/// because it may have lost entries that it acknowledged.
fn refuse_recovering(group: &PeerGroup) -> Result<(), Status> {
    if group.gate.is_recovering() {
        return Err(Status::unavailable(format!("node {} is recovering from corruption and cannot vote", group.node)));
    }
    Ok(())
}
