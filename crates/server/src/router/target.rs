//! Finds the Raft group that must execute a call, along with the group's leader and local replica.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Group;
use dwell_consensus::raft::leadership::Leadership;
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::{Catalog, NamespaceRecord, namespace_of};
use dwell_proto::metadata;
use dwell_proto::v1::ErrorReason;
use http::HeaderValue;
use tokio::sync::watch;
use tonic::Status;

use crate::broker::context::AbsentReplica;
use crate::broker::error::RequestError;
use crate::broker::local::LocalBroker;
use crate::broker::profile::Scope;
use crate::broker::replicas::Replicas;
use crate::broker::resources::Resources;
use crate::namespaces::cluster_view::ClusterView;
use crate::router::call::{Call, InPartition};
use crate::router::permit::CatalogPermit;
use crate::status::unavailable;

/// The destination of a call: the Raft group that executes it.
pub struct Target {
    /// A watch channel that tracks the Raft group's current leader.
    pub leadership: watch::Receiver<Leadership>,
    /// The broker on this node, or `None` if the call must be forwarded.
    pub local: Option<Arc<LocalBroker>>,
    pub(super) absent_replica: Option<AbsentReplica>,
    /// The member to forward the call to instead of the leader.
    pub(super) member: Option<NodeAddress>,
    /// The number of partitions, if this node must coordinate the call.
    pub partitions: Option<usize>,
}

/// The routing target of an RPC. If the RPC depends on this node's copy of the namespaces or users, this includes
/// a [`CatalogPermit`].
type Resolved = (Target, Option<CatalogPermit>);

/// Maps calls to the Raft groups that execute them.
pub(super) struct Targets {
    system: Arc<LocalBroker>,
    cluster_view: ClusterView,
    catalog_sync: CatalogSync,
    replicas: Replicas,
}

impl Target {
    fn local(broker: &Arc<LocalBroker>, group: &Group) -> Target {
        Target {
            leadership: group.leadership.clone(),
            local: Some(broker.clone()),
            absent_replica: None,
            member: None,
            partitions: None,
        }
    }
}

impl Targets {
    pub(super) fn new(system: &Resources, replicas: Replicas) -> Targets {
        let cluster_view = system.cluster_view.clone();
        let catalog_sync = system.catalog_sync.clone();
        Targets { system: LocalBroker::new(system), cluster_view, catalog_sync, replicas }
    }

    /// Finds the destination of a client's call.
    pub(super) async fn resolve(&self, call: &mut Call) -> Result<Resolved, Status> {
        let Some(member) = self.other_member(call)? else { return self.resolve_group(call).await };
        let (target, permit) = self.resolve_group(call).await?;
        Ok((Target { local: None, member: Some(member), ..target }, permit))
    }

    /// Returns the member that the call names, unless it is this node, and records its ID in the call's metadata. Only
    /// members are accepted, so that a client cannot make this node connect to an arbitrary address.
    fn other_member(&self, call: &mut Call) -> Result<Option<NodeAddress>, Status> {
        let Some(named) = call.named_node() else { return Ok(None) };
        let system = self.cluster_view.system();
        let member = system.status().members.into_iter().find(|(_, address, _)| *named == address.client);
        let (node_id, address, _) = member
            .ok_or_else(|| ErrorReason::NodeNotFound.status(format!("no member has the client address {named:?}")))?;
        if node_id == system.node_id {
            call.head.headers_mut().remove(metadata::NODE);
            return Ok(None);
        }
        call.head.headers_mut().insert(metadata::NODE, node_id.into());
        Ok(Some(address))
    }

    /// Finds the Raft group for a call, and records the group ID in the call's metadata.
    async fn resolve_group(&self, call: &mut Call) -> Result<Resolved, Status> {
        let Some(name) = call.target_namespace() else {
            return self.resolve_system(call).await;
        };
        let permit = if call.is_diagnostic() { None } else { Some(self.permit(None).await?) };
        let mut groups = groups_named(&self.cluster_view.catalog(), &name, call);
        if groups.is_empty() {
            // The namespace may be so new that the local catalog does not list it yet, so check the leader's catalog.
            let catalog = self.cluster_view.current().await;
            let catalog = catalog.ok_or_else(|| unavailable("cannot look up the namespace: there is no leader"))?;
            groups = groups_named(&catalog, &name, call);
        }

        let first = groups.first().ok_or_else(|| RequestError::no_namespace(&name))?;
        // A salvage can drop a partition, so the groups do not tell how many there are.
        let count = first.partition.filter(|_| first.name != name).map(|partition| partition.count as usize);
        let index = call.head.extensions().get::<InPartition>().map(|partition| partition.0);
        let record = match count.and(index) {
            Some(index) => find_partition(&groups, index).ok_or_else(|| missing_partition(&name, index))?,
            None => first.clone(),
        };

        let permit = permit.map(|permit| CatalogPermit { group_id: Some(record.group_id), ..permit });
        if count.is_some() && index.is_none() && !call.is_about_node() {
            return Ok((Target { partitions: count, ..self.remote(record.group_id) }, permit));
        }

        call.head.headers_mut().insert(metadata::GROUP, record.group_id.into());
        let mut target = self.remote(record.group_id);
        let reported = target.leadership.borrow().clone();
        if let Some(replica) = self.replicas.get(record.group_id)
            && (call.is_about_own_replica() || is_up_to_date(&replica.resources.group.leadership.borrow(), &reported))
        {
            target = Target::local(&replica.broker, &replica.resources.group);
        } else if call.scope() == Some(Scope::Replica) {
            target.local = Some(self.system.clone());
            target.absent_replica = Some(AbsentReplica { record, leadership: reported });
        }
        Ok((target, permit))
    }

    /// Returns the system group as the destination of a call. Such a call depends on the catalog only for its users.
    async fn resolve_system(&self, call: &Call) -> Result<Resolved, Status> {
        let needs_users = self.system.access().is_on() && !call.is_diagnostic() && !call.is_public();
        let permit = if needs_users { Some(self.permit(None).await?) } else { None };
        Ok((Target::local(&self.system, self.cluster_view.system()), permit))
    }

    /// Finds the local replica for a call that another node has forwarded. Such a call is never forwarded again.
    pub(super) async fn resolve_forwarded(&self, call: &mut Call) -> Result<Resolved, Status> {
        if call.named_node().is_some() {
            return self.resolve_relayed(call).await;
        }
        let Some(name) = call.target_namespace() else {
            if call.is_for_any_node() && !call.is_scaler() {
                return Err(ErrorReason::Unsupported.status("this operation cannot be forwarded between nodes"));
            }
            return self.resolve_system(call).await;
        };
        let group_id = call.group_id().ok_or_else(|| RequestError::no_namespace(&name))?;
        let replica = self.replicas.get(group_id).filter(|it| it.resources.namespace.name() == namespace_of(&name));
        let replica = replica
            .ok_or_else(|| unavailable("the call was forwarded to a node without a replica of the namespace"))?;
        Ok((Target::local(&replica.broker, &replica.resources.group), Some(self.permit(Some(group_id)).await?)))
    }

    /// Finds the local replica for a call that a client addressed to this node through another node.
    async fn resolve_relayed(&self, call: &mut Call) -> Result<Resolved, Status> {
        let node_id = self.cluster_view.system().node_id;
        // A stale DNS record can point to another member.
        if call.named_node() != Some(&HeaderValue::from(node_id)) {
            return Err(unavailable(format!("the call was relayed to node {node_id}, but is meant for another node")));
        }
        let (target, permit) = self.resolve_group(call).await?;
        if target.local.is_none() {
            return Err(unavailable(format!("node {node_id} has no up-to-date replica of the namespace")));
        }
        Ok((target, permit))
    }

    /// Returns the node that should coordinate the calls from `client`. The choice is the same on all nodes, so that a
    /// client that follows it stays there, and it moves few clients when the members change.
    pub(super) fn coordinator_for(&self, client: IpAddr) -> Option<NodeAddress> {
        let weight = |node_id: NodeId| BuildHasherDefault::<DefaultHasher>::default().hash_one((client, node_id));
        let members = self.cluster_view.members().into_iter().filter(|(id, _)| self.cluster_view.is_reachable(*id));
        members.max_by_key(|(node_id, _)| weight(*node_id)).map(|(_, address)| address)
    }

    pub(super) fn partitions_of(&self, namespace: &str) -> Option<usize> {
        Some(self.cluster_view.catalog().groups_of(namespace).first()?.partition?.count as usize)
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
            member: None,
            partitions: None,
        }
    }

    async fn permit(&self, group_id: Option<GroupId>) -> Result<CatalogPermit, RequestError> {
        self.catalog_sync.admit().await?;
        Ok(CatalogPermit { catalog_sync: self.catalog_sync.clone(), cluster_view: self.cluster_view.clone(), group_id })
    }
}

/// Returns the Raft groups that a call means by `name`.
fn groups_named(catalog: &Catalog, name: &str, call: &Call) -> Vec<Arc<NamespaceRecord>> {
    match catalog.get(name) {
        Some(record) if record.partition.is_none() || call.is_about_group() => vec![record.clone()],
        _ => catalog.groups_of(name),
    }
}

fn find_partition(groups: &[Arc<NamespaceRecord>], index: usize) -> Option<Arc<NamespaceRecord>> {
    groups.iter().find(|record| record.partition.is_some_and(|partition| partition.index as usize == index)).cloned()
}

fn missing_partition(namespace: &str, index: usize) -> Status {
    unavailable(format!(
        "partition {index} of namespace `{namespace}` was lost in a salvage; back up the other partitions, and delete the \
         namespace (see docs/operations/recovery.md)"
    ))
}

/// Returns whether the local replica's view of the leadership is at least as recent as the view reported by peers. The
/// local view is stale while the replica is joining or leaving its Raft group.
fn is_up_to_date(own: &Leadership, reported: &Leadership) -> bool {
    reported.leader.is_none() || own.leader.is_some() && own.term >= reported.term
}
