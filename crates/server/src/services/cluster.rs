//! `dwell.v1.Cluster`.

use std::time::Duration;

use dwell_consensus::clock::{ClockMode, ClockStatus};
use dwell_consensus::group::Consistency;
use dwell_consensus::identity::ClusterId;
use dwell_proto::v1;
use dwell_storage::recovery::Space;
use tonic::{Request, Response, Status};

use super::{Services, scrub};
use crate::status::RequestError;
use crate::watermarks::DiskSpace;

/// How long a digest waits for the log to reach its index.
const DIGEST_REACH_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a snapshot may take before the caller is told that it goes on.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a status waits for the machine to say which time zones are in force.
const ZONES_TIMEOUT: Duration = Duration::from_millis(100);

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Services {
    async fn get_cluster_status(
        &self,
        _request: Request<v1::GetClusterStatusRequest>,
    ) -> Result<Response<v1::GetClusterStatusResponse>, Status> {
        let status = self.group.status();
        // A machine that does not answer must not keep clients from finding the leader.
        let zones = self.group.read(Consistency::Stale, |machine| machine.zones().edition().to_owned());
        let zones = tokio::time::timeout(ZONES_TIMEOUT, zones).await;
        let members = status.members.into_iter().map(|(node_id, address, voter)| v1::Member {
            node_id,
            client_address: address.client,
            peer_address: address.peer,
            voter,
            holds_data: self.group.identity.holds_data(node_id),
        });
        Ok(Response::new(v1::GetClusterStatusResponse {
            node_id: self.group.node_id,
            leader_id: status.leader_id,
            term: status.term,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            members: members.collect(),
            version: self.announcer.version.clone(),
            cluster_id: self.group.identity.id().map(|id| ClusterId(id).to_string()).unwrap_or_default(),
            command_format: self.announcer.command_format,
            exhausted: self.announcer.exhausted().unwrap_or_default(),
            clock: Some(clock_status(self.clock.status())),
            zones_edition: zones.ok().and_then(Result::ok).unwrap_or_default(),
            build_zones_edition: dwell_machine::build_edition().to_owned(),
            replication_fault: self.following.fault(&self.group).map(|fault| fault.to_string()).unwrap_or_default(),
            disk: Some(disk_space(self.watermarks.disk())),
        }))
    }

    #[tracing::instrument(skip_all)]
    async fn get_state_digest(
        &self,
        request: Request<v1::GetStateDigestRequest>,
    ) -> Result<Response<v1::GetStateDigestResponse>, Status> {
        self.check_following()?;
        let at_index = request.into_inner().at_index;
        let digest = self.group.state_digest(at_index, DIGEST_REACH_TIMEOUT).await;
        let (index, digest) = digest.map_err(RequestError::from)?;
        Ok(Response::new(v1::GetStateDigestResponse {
            node_id: self.group.node_id,
            index,
            digest: bytes::Bytes::copy_from_slice(&digest.hash),
            rows: digest.rows,
            row_bytes: digest.bytes,
        }))
    }

    type ScrubStream = scrub::ScrubStream;

    async fn scrub(&self, _request: Request<v1::ScrubRequest>) -> Result<Response<Self::ScrubStream>, Status> {
        Ok(Response::new(scrub::stream(self.scrubber.start(&self.group), &self.stopping)))
    }

    #[tracing::instrument(skip_all)]
    async fn make_snapshot(
        &self,
        _request: Request<v1::MakeSnapshotRequest>,
    ) -> Result<Response<v1::MakeSnapshotResponse>, Status> {
        let made = self.group.make_snapshot(SNAPSHOT_TIMEOUT).await;
        let snapshot_index = made.map_err(RequestError::from)?;
        Ok(Response::new(v1::MakeSnapshotResponse { node_id: self.group.node_id, snapshot_index }))
    }
}

fn disk_space(disk: DiskSpace) -> v1::DiskSpace {
    let Space { log_bytes, state_bytes, snapshot_bytes, damaged_bytes } = disk.taken;
    v1::DiskSpace { free_bytes: disk.free_bytes, log_bytes, state_bytes, snapshot_bytes, damaged_bytes }
}

fn clock_status(status: ClockStatus) -> v1::ClockStatus {
    let mode = match status.mode {
        ClockMode::Unset => v1::clock_status::Mode::Unset,
        ClockMode::Agreed => v1::clock_status::Mode::Agreed,
        ClockMode::Holdover => v1::clock_status::Mode::Holdover,
    };
    let nodes = status.nodes.into_iter().map(|node| v1::NodeClock {
        node_id: node.node_id,
        offset_us: node.offset_us,
        uncertainty_us: node.uncertainty_us,
        agrees: node.agrees,
    });
    v1::ClockStatus {
        mode: mode.into(),
        machine_time_us: status.machine_us,
        error_us: status.error_us,
        slew_ppm: status.slew_ppm,
        nodes: nodes.collect(),
        settings: status.settings,
    }
}
