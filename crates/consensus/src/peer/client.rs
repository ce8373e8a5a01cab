//! The RPC client that a Raft group uses to send requests to one of its members.

use std::num::NonZeroU64;
use std::time::Duration;

use dwell_proto::peer as wire;
use openraft::RPCTypes;
use openraft::errors::{RPCError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{VoteRequest, VoteResponse};
use tonic::{Response, Status};

use super::apply_lag::ApplyLag;
use super::backoff::Retry;
use super::convert::{WireError, vote_request_to_wire, vote_response_from_wire};
use super::leader_progress::LeaderProgress;
use super::links::{LinkError, PeerLink};
use crate::identity::ClusterIdentity;
use crate::raft::accepted_loss::AcceptedLoss;
use crate::raft::log_retention::LogRetention;
use crate::types::TypeConfig;

/// An RPC client for one member of one group.
#[derive(Debug)]
pub struct PeerClient {
    pub(super) link: Result<PeerLink, LinkError>,
    pub(super) route: wire::Route,
    pub(super) identity: ClusterIdentity,
    pub(super) retry: Retry,
    pub(super) retention: LogRetention,
    pub(super) progress: LeaderProgress,
    pub(super) apply_lag: ApplyLag,
    pub(super) accepted_loss: AcceptedLoss,
    pub(super) snapshot_bytes_per_second: Option<NonZeroU64>,
}

impl PeerClient {
    /// Returns the routing header for a request, with the current cluster identity filled in.
    pub(super) fn route(&self) -> wire::Route {
        self.identity.stamp(self.route)
    }

    /// Returns the connections to the peer, or an `Unreachable` error if the peer's address is invalid.
    pub(super) fn link(&self) -> Result<&PeerLink, Unreachable<TypeConfig>> {
        self.link.as_ref().map_err(Unreachable::new)
    }

    /// Waits for an RPC response, with a timeout of `limit`.
    pub(super) async fn answer<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let link = self.link()?;
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => {
                link.answered();
                Ok(response.into_inner())
            }
            Ok(Err(status)) => Err(unreachable(link, &status).into()),
            Err(_) => {
                link.failed(&Status::deadline_exceeded("the request timed out"));
                let id = self.route.from_node_id;
                let target = self.route.to_node_id;
                Err(Timeout { action, id, target, timeout: limit }.into())
            }
        }
    }

    pub(super) async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        pre_vote: bool,
        option: &RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.link()?.calls();
        let message = vote_request_to_wire(self.route(), request, pre_vote);
        let answer = self.answer(RPCTypes::Vote, option.soft_ttl(), client.vote(message)).await?;
        if let Some(term) = answer.loss_accepted_in_term {
            self.accepted_loss.record(term);
        }
        Ok(vote_response_from_wire(answer).map_err(invalid_response)?)
    }
}

/// Records a failed request and converts the error to `Unreachable`, the only error that makes openraft back off. This
/// applies even if the peer rejected the request, for example because of an unknown group or a wrong node ID. An
/// immediate retry would not help in that case either.
pub(super) fn unreachable(link: &PeerLink, status: &Status) -> Unreachable<TypeConfig> {
    link.failed(status);
    Unreachable::new(status)
}

/// Converts an invalid response into an `Unreachable` error, so that openraft backs off.
pub(super) fn invalid_response(error: WireError) -> Unreachable<TypeConfig> {
    Unreachable::new(&error)
}
