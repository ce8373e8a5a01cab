//! Status, connection, digest, scrub and snapshot operations on this replica.

mod scrub;

use std::time::Duration;

use dwell_consensus::clock::{ClockMode, ClockStatus, ClusterClock};
use dwell_consensus::group::Consistency;
use dwell_consensus::identity::ClusterId;
use dwell_consensus::peer::announcer::Announcer;
use dwell_machine::{Command, Machine};
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use dwell_storage::data_directory::Space;

use crate::admission::principal::Principal;
use crate::admission::watermarks::{DiskSpace, Watermarks};
use crate::auth::Requirement;
use crate::broker::context::{AbsentReplica, CallContext};
use crate::broker::error::{NamespaceError, RequestError};
use crate::broker::executor::Executor;
use crate::broker::page::Page;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::cluster_health::{HealthMonitor, Subject, Viewer, assess};
use crate::lifecycle::shutdown::Shutdown;
use crate::maintenance::archive::Archiver;
use crate::maintenance::eraser::Eraser;
use crate::maintenance::scrubber::Scrubber;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::replica_health::ReplicaHealth;
use crate::telemetry::connections::OpenConnections;

/// The maximum time that a digest request waits for the log to reach the requested index.
const DIGEST_REACH_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum time that a call waits for a snapshot to be created. A timeout does not cancel the snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);

/// The maximum time that a status request waits to read the tzdb version from the state machine.
const ZONES_TIMEOUT: Duration = Duration::from_millis(100);

/// The handler for requests that inspect or maintain this replica: reading its status, computing a state digest,
/// verifying checksums and creating a snapshot.
#[derive(Clone)]
pub struct ClusterHandler {
    eraser: Eraser,
    executor: Executor,
    announcer: Announcer,
    archiver: Archiver,
    clock: ClusterClock,
    cluster_view: ClusterView,
    replica_health: ReplicaHealth,
    health_monitor: HealthMonitor,
    watermarks: Watermarks,
    scrubber: Scrubber,
    connections: OpenConnections,
    stopping: Shutdown,
}

impl ClusterHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            eraser: resources.eraser.clone(),
            executor: Executor::new(resources),
            announcer: resources.announcer.clone(),
            archiver: resources.archiver.clone(),
            clock: resources.clock.clone(),
            cluster_view: resources.cluster_view.clone(),
            replica_health: resources.replica_health.clone(),
            health_monitor: resources.health_monitor.clone(),
            watermarks: resources.watermarks.clone(),
            scrubber: resources.scrubber.clone(),
            connections: resources.connections.clone(),
            stopping: resources.stopping.clone(),
        }
    }

    pub async fn get_cluster_status(
        &self,
        call: &CallContext,
        _: v1::GetClusterStatusRequest,
    ) -> Result<v1::GetClusterStatusResponse, RequestError> {
        let mut status = self.replica_status(call).await;
        status.health = Some(self.health(call, &status).await);
        Ok(status)
    }

    async fn health(&self, call: &CallContext, status: &v1::GetClusterStatusResponse) -> v1::ClusterHealth {
        let group_id = match &call.absent_replica {
            Some(absent) => absent.record.group_id,
            None => self.executor.group().group_id,
        };
        let members = status.members.iter().map(|member| (member.node_id, member.voter)).collect();
        let facts = self.health_monitor.facts(Subject { group_id, leader_id: status.leader_id, members }).await;

        let sees_details = call.caller.meets(&Requirement::Administrator);
        let sees_namespace = |name: &str| call.caller.clone().within(name).meets(&Requirement::Admitted);
        assess(&facts, &Viewer { sees_details, sees_namespace: &sees_namespace })
    }

    /// Returns the status of the replica that the call names, without the cluster's health.
    async fn replica_status(&self, call: &CallContext) -> v1::GetClusterStatusResponse {
        let status = self.executor.group().status();
        // This read has a timeout, so that clients can find the leader even if the state machine is unresponsive.
        let zones = self.executor.group().read(Consistency::Stale, |machine| machine.zones().tzdb_version().to_owned());
        let zones = tokio::time::timeout(ZONES_TIMEOUT, zones).await;
        let members = status.members.into_iter().map(|(node_id, address, voter)| v1::Member {
            node_id,
            client_address: address.client,
            peer_address: address.peer,
            voter,
            holds_data: self.executor.group().identity.holds_data(node_id),
        });
        let mut status = v1::GetClusterStatusResponse {
            node_id: self.executor.group().node_id,
            leader_id: status.leader_id,
            term: status.term,
            last_log_index: status.last_log_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            purged_index: status.purged_index,
            members: members.collect(),
            version: self.announcer.version.clone(),
            cluster_id: self.executor.group().identity.id().map(|id| ClusterId(id).to_string()).unwrap_or_default(),
            command_format: self.announcer.command_format,
            exhausted: self.announcer.exhausted().unwrap_or_default(),
            clock: Some(clock_status(self.clock.status())),
            tzdb_version: zones.ok().and_then(Result::ok).unwrap_or_default(),
            build_tzdb_version: dwell_machine::build_tzdb_version().to_owned(),
            replication_fault: self
                .replica_health
                .fault(self.executor.group())
                .map(|fault| fault.to_string())
                .unwrap_or_default(),
            health: None,
            draining_node_ids: self.cluster_view.catalog().draining().collect(),
            disk: Some(disk_space(self.watermarks.disk())),
            archive: self.archiver.status().filter(|_| self.executor.group().is_system()),
            user: match &call.principal {
                Principal::User(user) => user.to_string(),
                _ => String::new(),
            },
        };
        // A store's errors name the bucket, and often the account.
        if let Some(archive) = &mut status.archive
            && !archive.error.is_empty()
            && !call.caller.meets(&Requirement::Administrator)
        {
            archive.error = "only administrators can see the reason".to_owned();
        }
        let Some(absent) = &call.absent_replica else { return status };
        status.members.retain(|member| absent.record.is_on(member.node_id));
        status.members.iter_mut().for_each(|member| member.voter = !absent.record.joining.contains(&member.node_id));
        v1::GetClusterStatusResponse {
            leader_id: absent.leadership.leader.as_ref().map(|(node_id, _)| *node_id),
            term: absent.leadership.term,
            last_log_index: 0,
            committed_index: 0,
            applied_index: 0,
            snapshot_index: 0,
            purged_index: 0,
            archive: None,
            tzdb_version: String::new(),
            replication_fault: String::new(),
            ..status
        }
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_state_digest(
        &self,
        call: &CallContext,
        request: v1::GetStateDigestRequest,
    ) -> Result<v1::GetStateDigestResponse, RequestError> {
        self.require_replica(call)?;
        self.executor.check_following()?;
        let at_index = request.at_index;
        let digest =
            dwell_consensus::maintenance::digest::state_digest(self.executor.group(), at_index, DIGEST_REACH_TIMEOUT)
                .await;
        let (index, digest) = digest?;
        Ok(v1::GetStateDigestResponse {
            node_id: self.executor.group().node_id,
            index,
            digest: bytes::Bytes::copy_from_slice(&digest.hash),
            rows: digest.rows,
            row_bytes: digest.bytes,
        })
    }

    pub async fn list_connections(
        &self,
        _: &CallContext,
        request: v1::ListConnectionsRequest,
    ) -> Result<v1::ListConnectionsResponse, RequestError> {
        validate::text("contains", &request.contains)?;
        let page_size = validate::page_size(request.page_size)?;
        let page = Page::new(self.connections.list(&request.contains, request.page_token, page_size + 1), page_size);
        let next_page_token = page.last().map_or(0, |last| last.id);
        let now_ms = self.clock.now_ms();
        let connections = page.items.into_iter().map(|open| v1::ClientConnection {
            node_id: self.executor.group().node_id,
            id: open.id,
            protocol: open.protocol.into(),
            address: open.address,
            client_name: open.labels.client_name(),
            user: open.labels.user(),
            namespace: open.labels.namespace(),
            connected_at_ms: now_ms.saturating_sub(open.accepted_at.elapsed().as_millis() as u64) as i64,
        });
        Ok(v1::ListConnectionsResponse { connections: connections.collect(), next_page_token })
    }

    pub async fn request_erasure(
        &self,
        _: &CallContext,
        _: v1::RequestErasureRequest,
    ) -> Result<v1::RequestErasureResponse, RequestError> {
        self.executor.execute(Command::RequestErasure(())).await?;
        let request_id = self.executor.group().read(Consistency::Stale, Machine::erasure_request_id).await?;
        let until = self.archiver.lifetime_max().map(|lifetime| Duration::from_millis(self.clock.now_ms()) + lifetime);
        let archived_until_ms = until.map(|until| i64::try_from(until.as_millis()).unwrap_or(i64::MAX));
        Ok(v1::RequestErasureResponse { request_id, archived_until_ms })
    }

    pub async fn get_erasure_status(
        &self,
        _: &CallContext,
        _: v1::GetErasureStatusRequest,
    ) -> Result<v1::GetErasureStatusResponse, RequestError> {
        let received_request_id =
            self.cluster_view.system().read(Consistency::Stale, Machine::erasure_request_id).await?;
        Ok(v1::GetErasureStatusResponse { received_request_id, ..self.eraser.status() })
    }

    pub async fn scrub(
        &self,
        call: &CallContext,
        _: v1::ScrubRequest,
    ) -> Result<MessageStream<v1::ScrubProgress>, RequestError> {
        self.require_replica(call)?;
        Ok(scrub::stream(self.scrubber.start(self.executor.group()), &self.stopping))
    }

    #[tracing::instrument(skip_all)]
    pub async fn create_snapshot(
        &self,
        call: &CallContext,
        _: v1::CreateSnapshotRequest,
    ) -> Result<v1::CreateSnapshotResponse, RequestError> {
        self.require_replica(call)?;
        let made = self.executor.group().snapshots().create(SNAPSHOT_TIMEOUT).await;
        let snapshot_index = made?;
        Ok(v1::CreateSnapshotResponse { node_id: self.executor.group().node_id, snapshot_index })
    }

    fn require_replica(&self, call: &CallContext) -> Result<(), RequestError> {
        let Some(AbsentReplica { record, .. }) = &call.absent_replica else { return Ok(()) };
        let name = record.name.clone();
        let nodes = record.nodes.clone();
        Err(match record.is_on(self.executor.group().node_id) {
            true => {
                RequestError::CatchingUp { reason: format!("its replica of namespace `{name}` is not running yet") }
            }
            false => NamespaceError::Elsewhere { name, nodes }.into(),
        })
    }
}

fn disk_space(disk: DiskSpace) -> v1::DiskSpace {
    let Space { log_bytes, state_bytes, snapshot_bytes, quarantined_bytes } = disk.taken;
    v1::DiskSpace { free_bytes: disk.free_bytes, log_bytes, state_bytes, snapshot_bytes, quarantined_bytes }
}

fn clock_status(status: ClockStatus) -> v1::ClockStatus {
    let mode = match status.mode {
        ClockMode::Unset => v1::clock_status::Mode::Unset,
        ClockMode::Agreed => v1::clock_status::Mode::Agreed,
        ClockMode::Holdover => v1::clock_status::Mode::Holdover,
        ClockMode::Manual => v1::clock_status::Mode::Manual,
    };
    let nodes = status.nodes.into_iter().map(|node| v1::NodeClock {
        node_id: node.node_id,
        offset_us: node.offset_us,
        uncertainty_us: node.uncertainty_us,
        agrees: node.agrees,
    });
    v1::ClockStatus {
        mode: mode.into(),
        cluster_time_us: status.cluster_us,
        error_us: status.error_us,
        slew_ppm: status.slew_ppm,
        nodes: nodes.collect(),
        epoch: status.settings,
    }
}
