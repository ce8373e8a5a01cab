//! The peer RPC that returns the position of the leader's log.

use std::time::Duration;

use dwell_proto::peer as wire;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tonic::Status;

use super::convert::{log_id_to_wire, optional_log_id, stopped, vote_from_wire, vote_to_wire};
use super::groups::PeerGroup;
use super::links::PeerLinks;
use crate::raft::handle::with_raft_state;
use crate::types::{LogId, Vote};

/// The timeout for requesting the leader's last log ID. The request is cheap, but may queue behind other work on the
/// leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The position of a leader's log.
pub(crate) struct LogPosition {
    pub vote: Vote,
    pub last: Option<LogId>,
    pub committed_index: u64,
}

/// Returns the position of this node's log, or an error if this node is not the leader. The vote and the last log ID are
/// read atomically, so the log ID covers every entry previously sent to followers.
pub(super) async fn answer(group: &PeerGroup) -> Result<wire::PositionResponse, Status> {
    let state = with_raft_state(&group.raft, |state| {
        let is_leader = state.server_state == ServerState::Leader && state.vote_ref().committed;
        is_leader.then(|| (*state.vote_ref(), state.log_ids.last().copied()))
    });
    let (vote, last) = state
        .await
        .map_err(stopped)?
        .ok_or_else(|| Status::failed_precondition(format!("node {} is not the leader", group.node)))?;
    Ok(wire::PositionResponse {
        vote: Some(vote_to_wire(&vote)),
        last_log_id: last.as_ref().map(log_id_to_wire),
        committed_index: group.raft.data_metrics().borrow_watched().local_committed.map_or(0, |entry| entry.index),
    })
}

/// Asks the presumed leader at `address` for the position of its log.
pub(crate) async fn fetch_log_position(
    links: &PeerLinks,
    address: &str,
    route: wire::Route,
) -> Result<LogPosition, Status> {
    let mut calls = links.calls(address)?;
    let request = wire::PositionRequest { route: Some(route) };
    let answer = tokio::time::timeout(RESPONSE_TIMEOUT, calls.position(request)).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("the request timed out"))??.into_inner();
    Ok(LogPosition {
        vote: vote_from_wire(answer.vote, "vote")?,
        last: optional_log_id(answer.last_log_id, "last_log_id")?,
        committed_index: answer.committed_index,
    })
}
