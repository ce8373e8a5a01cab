//! Finds the Raft group that must execute a call, along with the group's leader and local replica.

use std::sync::Arc;

use dwell_consensus::cluster::catalog_lease::LeaseHolder;
use dwell_consensus::group::Group;
use dwell_consensus::raft::leadership::Leadership;
use dwell_consensus::types::GroupId;
use dwell_proto::metadata;
use tokio::sync::watch;
use tonic::Status;

use crate::broker::context::AbsentReplica;
use crate::broker::error::RequestError;
use crate::broker::local::LocalBroker;
use crate::broker::replicas::Replicas;
use crate::broker::resources::Resources;
use crate::namespaces::cluster_view::ClusterView;
use crate::router::call::Call;
use crate::router::permit::CatalogPermit;
use crate::status::unavailable;

/// The destination of a call: the Raft group that executes it.
pub struct Target {
    /// A watch channel that tracks the Raft group's current leader.
    pub leadership: watch::Receiver<Leadership>,
    /// The broker on this node, or `None` if the call must be forwarded.
    pub local: Option<Arc<LocalBroker>>,
    pub(super) absent_replica: Option<AbsentReplica>,
}

/// The routing target of an RPC. If the RPC depends on the namespace catalog, this includes a permit that is revoked
/// when the catalog lease expires or the namespace is deleted.
type Resolved = (Target, Option<CatalogPermit>);

/// Maps calls to the Raft groups that execute them.
pub(super) struct Targets {
    system: Arc<LocalBroker>,
    cluster_view: ClusterView,
    lease: LeaseHolder,
    replicas: Replicas,
}

impl Target {
    fn local(broker: &Arc<LocalBroker>, group: &Group) -> Target {
        Target { leadership: group.leadership.clone(), local: Some(broker.clone()), absent_replica: None }
    }
}

impl Targets {
    pub(super) fn new(system: &Resources, replicas: Replicas) -> Targets {
        let (cluster_view, lease) = (system.cluster_view.clone(), system.lease.holder().clone());
        Targets { system: LocalBroker::new(system), cluster_view, lease, replicas }
    }

    /// Finds the Raft group for a client's call, and records the group ID in the call's metadata.
    pub(super) async fn resolve(&self, call: &mut Call) -> Result<Resolved, Status> {
        let Some(name) = call.target_namespace() else {
            return Ok((Target::local(&self.system, self.cluster_view.system()), None));
        };
        // Acquire the catalog lease before reading the namespace catalog, because the lease guarantees that the local
        // copy is current.
        let permit = if call.is_diagnostic() { None } else { Some(self.permit(None).await?) };
        let record = match self.cluster_view.catalog().get(&name) {
            Some(record) => record.clone(),
            None => {
                // The namespace may be so new that the local catalog does not list it yet, so check the leader's
                // catalog.
                let catalog = self.cluster_view.current().await;
                let catalog = catalog.ok_or_else(|| unavailable("cannot look up the namespace: there is no leader"))?;
                catalog.get(&name).cloned().ok_or_else(|| RequestError::no_namespace(&name))?
            }
        };
        call.head.headers_mut().insert(metadata::GROUP, record.group_id.into());
        let permit = permit.map(|permit| CatalogPermit { group_id: Some(record.group_id), ..permit });
        let mut target = self.remote(record.group_id);
        let reported = target.leadership.borrow().clone();
        if let Some(replica) = self.replicas.get(record.group_id)
            && (call.is_about_own_replica() || is_up_to_date(&replica.resources.group.leadership.borrow(), &reported))
        {
            target = Target::local(&replica.broker, &replica.resources.group);
        } else if matches!(call.operation(), Some(("Cluster", _))) {
            target.local = Some(self.system.clone());
            target.absent_replica = Some(AbsentReplica { record, leadership: reported });
        }
        Ok((target, permit))
    }

    /// Finds the local replica for a call that another node has forwarded. Such a call is never forwarded again.
    pub(super) async fn resolve_forwarded(&self, call: &Call) -> Result<Resolved, Status> {
        let Some(name) = call.target_namespace() else {
            if call.is_for_any_node() && !call.is_scaler() {
                return Err(Status::unimplemented("this operation cannot be forwarded between nodes"));
            }
            // The call is authorized against this node's copy of the user list. Acquire a catalog lease to guarantee
            // that the copy is up to date.
            let permit = if self.system.access().is_on() { Some(self.permit(None).await?) } else { None };
            return Ok((Target::local(&self.system, self.cluster_view.system()), permit));
        };
        let group_id = call.metadata().get(metadata::GROUP).and_then(|id| id.to_str().ok()?.parse::<GroupId>().ok());
        // If the group ID is missing, the forwarding node is running an older version without namespace support.
        let group_id = group_id.ok_or_else(|| RequestError::no_namespace(&name))?;
        let replica = self.replicas.get(group_id).filter(|replica| replica.resources.namespace.name() == name);
        let replica = replica
            .ok_or_else(|| unavailable("the call was forwarded to a node without a replica of the namespace"))?;
        Ok((Target::local(&replica.broker, &replica.resources.group), Some(self.permit(Some(group_id)).await?)))
    }

    /// Returns the routing target for a namespace that exists but has no replica on this node.
    pub(super) fn remote_namespace(&self, name: &str) -> Option<Target> {
        let group_id = self.cluster_view.catalog().get(name)?.group_id;
        self.replicas.get(group_id).is_none().then(|| self.remote(group_id))
    }

    fn remote(&self, group_id: GroupId) -> Target {
        Target {
            leadership: self.cluster_view.system().reports.leadership(group_id),
            local: None,
            absent_replica: None,
        }
    }

    async fn permit(&self, group_id: Option<GroupId>) -> Result<CatalogPermit, RequestError> {
        Ok(CatalogPermit { lease: self.lease.acquire().await?, cluster_view: self.cluster_view.clone(), group_id })
    }
}

/// Returns whether the local replica's view of the leadership is at least as recent as the view reported by peers. The
/// local view is stale while the replica is joining or leaving its Raft group.
fn is_up_to_date(own: &Leadership, reported: &Leadership) -> bool {
    reported.leader.is_none() || own.leader.is_some() && own.term >= reported.term
}
