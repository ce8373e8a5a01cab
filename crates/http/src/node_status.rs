//! Collects the status of every node.

use std::time::Duration;

use dwell_proto::{metadata, v1};
use futures::future::join_all;

use crate::caller::Caller;

/// The time after which a node is reported as unreachable.
pub const NODE_TIMEOUT: Duration = Duration::from_secs(2);

pub type Report = v1::GetClusterStatusResponse;

/// Returns a report for each of `own.members`, or `None` for a member that is unreachable.
pub async fn member_reports(caller: &Caller, own: &Report) -> Vec<Option<Report>> {
    join_all(own.members.iter().map(|member| status_of(caller, own, member))).await
}

async fn status_of(caller: &Caller, own: &Report, member: &v1::Member) -> Option<Report> {
    if member.node_id == own.node_id {
        return Some(own.clone());
    }
    let relay = caller.with(metadata::NODE, &member.client_address)?;
    tokio::time::timeout(NODE_TIMEOUT, relay.call(v1::GetClusterStatusRequest {})).await.ok()?.ok()
}
