//! `dwell.v1.Cluster`, of a namespace that is not on this node, or does not run there yet.

use std::sync::Arc;

use dwell_consensus::leadership::Leadership;
use dwell_machine::NamespaceRecord;
use dwell_proto::v1;
use dwell_proto::v1::cluster_server::Cluster;
use tonic::{Request, Response, Status};

use super::{Services, scrub};
use crate::status::{NamespaceError, RequestError};

/// Tells where it is.
pub struct Elsewhere {
    /// The system group's.
    pub system: Arc<Services>,
    /// The namespace.
    pub record: Arc<NamespaceRecord>,
    /// By what the nodes report.
    pub leadership: Leadership,
}

impl Elsewhere {
    fn refusal(&self) -> Status {
        let (name, nodes) = (self.record.name.clone(), self.record.nodes.clone());
        if self.record.is_on(self.system.group.node_id) {
            return RequestError::CatchingUp { reason: format!("its replica of namespace `{name}` does not run yet") }
                .into();
        }
        RequestError::from(NamespaceError::Elsewhere { name, nodes }).into()
    }
}

#[tonic::async_trait]
impl Cluster for Elsewhere {
    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Result<Response<v1::GetClusterStatusResponse>, Status> {
        let mut status = self.system.get_cluster_status(request).await?.into_inner();
        status.members.retain(|member| self.record.is_on(member.node_id));
        status.members.iter_mut().for_each(|member| member.voter = !self.record.joining.contains(&member.node_id));
        Ok(Response::new(v1::GetClusterStatusResponse {
            leader_id: self.leadership.leader.as_ref().map(|(node_id, _)| *node_id),
            term: self.leadership.term,
            last_log_index: 0,
            committed_index: 0,
            applied_index: 0,
            snapshot_index: 0,
            purged_index: 0,
            zones_edition: String::new(),
            replication_fault: String::new(),
            ..status
        }))
    }

    async fn get_state_digest(
        &self,
        _request: Request<v1::GetStateDigestRequest>,
    ) -> Result<Response<v1::GetStateDigestResponse>, Status> {
        Err(self.refusal())
    }

    type ScrubStream = scrub::ScrubStream;

    async fn scrub(&self, _request: Request<v1::ScrubRequest>) -> Result<Response<Self::ScrubStream>, Status> {
        Err(self.refusal())
    }

    async fn make_snapshot(
        &self,
        _request: Request<v1::MakeSnapshotRequest>,
    ) -> Result<Response<v1::MakeSnapshotResponse>, Status> {
        Err(self.refusal())
    }
}
