//! The peer RPC that returns applied log entries.

use std::time::Duration;

use bytes::Bytes;
use dwell_proto::peer as wire;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use tonic::Status;

use super::groups::PeerGroup;
use super::network::PeerNetwork;
use crate::raft::handle::{Raft, members};
use crate::raft::log_store::REPLICATE_BYTES_MAX;

/// The time limit for a response, which is no larger than an append request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the requested entries that this replica has applied.
pub(super) async fn answer(group: &PeerGroup, request: wire::ReadLogRequest) -> Result<wire::ReadLogResponse, Status> {
    let applied = group.raft.data_metrics().borrow_watched().last_applied.map_or(0, |applied| applied.index);
    let bytes_max = request.bytes_max.min(REPLICATE_BYTES_MAX as u64) as usize;
    let read = group.log.read_applied(request.after, request.through.min(applied), bytes_max).await;
    let entries = read.map_err(|error| Status::unavailable(error.to_string()))?;
    if entries.is_empty() || group.gate.is_recovering() {
        return Err(Status::out_of_range(format!("node {} lacks the entry after {}", group.node, request.after)));
    }
    Ok(wire::ReadLogResponse { entries })
}

/// Fetches about `bytes_max` of the entries after index `after`, up to `through`, from any other member. Returns
/// nothing if no reachable member has the first of them.
pub(crate) async fn fetch_entries(
    raft: &Raft,
    network: &PeerNetwork,
    after: u64,
    through: u64,
    bytes_max: usize,
) -> Vec<Bytes> {
    let fetch = |node_id, address: String, bytes_max| async move {
        let request = wire::ReadLogRequest { route: Some(network.route_to(node_id)), after, through, bytes_max };
        let mut calls = network.links().calls(&address).ok()?;
        let response = tokio::time::timeout(RESPONSE_TIMEOUT, calls.read_log(request)).await.ok()?.ok()?;
        Some((node_id, address, response.into_inner().entries))
    };
    // Ask all of them for one entry first, so that an unresponsive member causes no delay.
    let others = members(raft).into_iter().filter(|(node_id, _)| node_id != raft.node_id());
    let mut probes: FuturesUnordered<_> = others.map(|(node_id, address)| fetch(node_id, address.peer, 1)).collect();
    while let Some(probe) = probes.next().await {
        if let Some((node_id, address, first)) = probe {
            return fetch(node_id, address, bytes_max as u64).await.map_or(first, |(.., entries)| entries);
        }
    }
    Vec::new()
}
