//! Namespace and placement operations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::CatalogSync;
use dwell_consensus::group::Consistency;
use dwell_consensus::types::{DEFAULT_GROUP, NodeAddress, NodeId};
use dwell_machine::{BootstrapNode, Catalog, Command, CreateNamespace, DrainNode, NamespaceRecord, Partition, Reply};
use dwell_placement::{GroupPlacement, NodeState, check_capacity, place};
use dwell_proto::api::MessageStream;
use dwell_proto::v1::restore_namespace_request::Part;
use dwell_proto::{DEFAULT_NAMESPACE, v1};
use tokio::time::Instant;

use crate::auth::Requirement;
use crate::broker::context::{CallContext, user_of};
use crate::broker::convert::signed;
use crate::broker::error::{NamespaceError, RequestError};
use crate::broker::executor::Executor;
use crate::broker::namespace_deleter::NamespaceDeleter;
use crate::broker::page::Page;
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::maintenance::restore::{NamespaceRestoreError, Piece, Restorer};
use crate::namespaces::cluster_view::{ClusterView, Leads, placed};

/// The maximum time to wait for a new namespace to elect a leader before returning a retryable error.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(10);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum time to wait for the next chunk of a backup during a restore.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);
/// The default number of replicas per namespace, provided that the cluster has enough nodes.
const REPLICAS_DEFAULT: u32 = 3;

/// Handles requests that manage namespaces and their placement on nodes.
#[derive(Clone)]
pub struct NamespacesHandler {
    executor: Executor,
    admission: WriteAdmission,
    restorer: Restorer,
    cluster_view: ClusterView,
    catalog_sync: CatalogSync,
    deleter: NamespaceDeleter,
}

impl NamespacesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            restorer: resources.restorer.clone(),
            cluster_view: resources.cluster_view.clone(),
            catalog_sync: resources.catalog_sync.clone(),
            deleter: NamespaceDeleter::new(resources),
        }
    }

    #[tracing::instrument(skip_all)]
    pub async fn create_namespace(
        &self,
        call: &CallContext,
        request: v1::CreateNamespaceRequest,
    ) -> Result<v1::CreateNamespaceResponse, RequestError> {
        let mut command = validate::create_namespace(request)?;
        command.creator = user_of(&call.principal).to_owned();

        self.deleter.finish(&command.name).await?;
        self.create(command).await
    }

    #[tracing::instrument(skip_all)]
    pub async fn restore_namespace(
        &self,
        _: &CallContext,
        mut requests: MessageStream<v1::RestoreNamespaceRequest>,
    ) -> Result<v1::CreateNamespaceResponse, RequestError> {
        let mut next = async || match tokio::time::timeout(CHUNK_TIMEOUT, requests.message()).await {
            Ok(request) => request,
            Err(_) => Err(RequestError::from(NamespaceRestoreError::Stalled(CHUNK_TIMEOUT)).into()),
        };
        let out_of_order = || RequestError::from(NamespaceRestoreError::OutOfOrder);
        let Some(Part::Begin(v1::RestoreBegin { namespace: Some(namespace), point: Some(point) })) =
            next().await?.and_then(|request| request.part)
        else {
            return Err(out_of_order());
        };
        let mut command = validate::create_namespace(namespace)?;
        self.deleter.finish(&command.name).await?;
        let address = self.check_restoration(&mut command).await?;
        let count = command.partitions.len() as u32;
        let partition = |index| (count > 0).then_some(Partition { index, count });
        let node_id = self.executor.group().node_id;

        let mut index = 0;
        let mut restoration = self.restorer.begin().await.receive(point, partition(index)).await?;
        loop {
            let (piece, data) = match next().await?.and_then(|request| request.part) {
                Some(Part::Prefix(data)) => (Piece::Prefix, data),
                Some(Part::Chunk(data)) => (Piece::Chunk, data),
                Some(Part::Entry(data)) => (Piece::Entry, data),
                Some(Part::NextPartition(point)) if index + 1 < count => {
                    index += 1;
                    let turn = restoration.finish(node_id, address.clone()).await?;
                    restoration = turn.receive(point, partition(index)).await?;
                    continue;
                }
                Some(Part::End(_)) if index + 1 >= count => break,
                Some(Part::Begin(_) | Part::NextPartition(_) | Part::End(_)) | None => return Err(out_of_order()),
            };
            // Unlike a publish, the write waits for memory, or any burst of publishes would abort the whole upload.
            self.admission.check_watermarks()?;
            restoration = restoration.write(piece, data).await?;
        }
        let turn = restoration.finish(node_id, address).await?;
        command.origin = turn.origin;
        // Run this in a separate task. Otherwise, cancelling the request could delete the restored data while the
        // `CreateNamespace` command is still in flight.
        let handler = self.clone();
        let creating = tokio::spawn(async move { handler.create(command).await.inspect(|_| turn.complete()) });
        creating.await.map_err(|_| RequestError::UnexpectedReply)?
    }

    #[tracing::instrument(skip_all)]
    pub async fn update_namespace(
        &self,
        _: &CallContext,
        request: v1::UpdateNamespaceRequest,
    ) -> Result<v1::UpdateNamespaceResponse, RequestError> {
        let command = validate::update_namespace(request)?;
        let planning = self.cluster_view.planning().await;
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if let Some((replicas, record)) = command.replicas.zip(catalog.groups_of(&command.name).first()) {
            let room = check_capacity(&self.cluster_view.nodes(&catalog), replicas as usize, &record.zones);
            room.map_err(|source| RequestError::from(NamespaceError::NoRoom { name: record.name.clone(), source }))?;
        }
        let Reply::Namespace { record, .. } = self.change_catalog(Command::UpdateNamespace(command)).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        drop(planning);
        self.spread().await;
        Ok(v1::UpdateNamespaceResponse { namespace: Some(self.whole(record)) })
    }

    #[tracing::instrument(skip_all)]
    pub async fn delete_namespace(
        &self,
        call: &CallContext,
        request: v1::DeleteNamespaceRequest,
    ) -> Result<v1::DeleteNamespaceResponse, RequestError> {
        validate::namespace_name("name", &request.name)?;
        let leads = self.cluster_view.leads();
        let groups = self.cluster_view.catalog().groups_of(&request.name);
        let messages: Option<u64> =
            groups.iter().map(|it| leads.get(&it.group_id).map(|(_, lead)| lead.messages)).sum();
        let deleted = self.deleter.delete(&request.name).await?;
        if deleted && let Some(messages) = messages {
            call.caller.audit().counted(messages);
        }
        Ok(v1::DeleteNamespaceResponse { deleted })
    }

    #[tracing::instrument(skip_all)]
    pub async fn describe_namespace(
        &self,
        call: &CallContext,
        request: v1::DescribeNamespaceRequest,
    ) -> Result<v1::DescribeNamespaceResponse, RequestError> {
        let name = &request.name;
        validate::namespace_name("name", dwell_machine::namespace_of(name))?;
        let catalog = self.catalog(call.consistency()).await?;
        let namespace = match catalog.get(name).or(catalog.get_deleting(name)) {
            Some(record) => namespace_of(record, &self.cluster_view.leads()),
            None if let Some(whole) = sum(&catalog.groups_of(name), &self.cluster_view.leads()) => whole,
            None if let Some(whole) = sum(&catalog.deleting_groups_of(name), &self.cluster_view.leads()) => whole,
            None if name == DEFAULT_NAMESPACE => self.describe_default().await?,
            None => return Err(RequestError::no_namespace(name)),
        };
        Ok(v1::DescribeNamespaceResponse { namespace: Some(redact(call, namespace)) })
    }

    #[tracing::instrument(skip_all)]
    pub async fn list_namespaces(
        &self,
        call: &CallContext,
        request: v1::ListNamespacesRequest,
    ) -> Result<v1::ListNamespacesResponse, RequestError> {
        let v1::ListNamespacesRequest { page_size, page_token, by_group } = &request;
        let page_size = validate::page_size(*page_size)?;
        let catalog = self.catalog(call.consistency()).await?;
        let leads = self.cluster_view.leads();
        let mut entries = BTreeMap::<_, Vec<_>>::new();
        for record in catalog.namespaces().chain(catalog.deleting()) {
            let name = if *by_group { record.name.as_str() } else { record.namespace() };
            entries.entry((name, record.is_deleting)).or_default().push(namespace_of(record, &leads));
        }

        let mut all: Vec<_> = entries.into_iter().filter_map(|((name, _), groups)| combined(name, groups)).collect();
        all.push(self.describe_default().await?);
        all.retain(|it| it.name > *page_token && call.caller.clone().within(&it.name).meets(&Requirement::Admitted));
        all.sort_by(|one, other| one.name.cmp(&other.name));
        let page = Page::new(all, page_size);
        let next_page_token = page.last().map(|last| last.name.clone()).unwrap_or_default();
        let namespaces = page.items.into_iter().map(|namespace| redact(call, namespace)).collect();
        Ok(v1::ListNamespacesResponse { namespaces, next_page_token })
    }

    #[tracing::instrument(skip_all, fields(node_id = request.node_id))]
    pub async fn drain_node(
        &self,
        _: &CallContext,
        request: v1::DrainNodeRequest,
    ) -> Result<v1::DrainNodeResponse, RequestError> {
        let v1::DrainNodeRequest { node_id, cancel } = request;
        validate::node_id("node_id", node_id)?;
        let _planning = self.cluster_view.planning().await;
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if !cancel {
            self.check_drain(&catalog, node_id)?;
        } else if !catalog.is_draining(node_id) && !self.cluster_view.members().contains_key(&node_id) {
            return Err(NamespaceError::NotMember(node_id).into());
        }
        self.change_catalog(Command::DrainNode(DrainNode { node_id, cancel })).await?;
        let replicas = catalog.namespaces().filter(|record| record.is_on(node_id)).count() as u32;
        Ok(v1::DrainNodeResponse { replicas })
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_placement(
        &self,
        call: &CallContext,
        _: v1::GetPlacementRequest,
    ) -> Result<v1::GetPlacementResponse, RequestError> {
        let catalog = self.catalog(call.consistency()).await?;
        let leads = self.cluster_view.leads();
        let nodes = self.cluster_view.nodes(&catalog).into_iter().map(|node| {
            let held = || catalog.namespaces().filter(|record| record.is_on(node.id));
            let held_leads = || held().filter_map(|record| leads.get(&record.group_id));
            v1::PlacedNode {
                node_id: node.id,
                reachable: self.cluster_view.is_reachable(node.id),
                draining: catalog.is_draining(node.id),
                replicas: held().count() as u32,
                leaders: held_leads().filter(|(leader, _)| *leader == node.id).count() as u32,
                bytes: held_leads().map(|(_, lead)| lead.bytes).sum(),
                zone: node.zone,
            }
        });
        let moves = catalog.namespaces().filter_map(|record| move_to_proto(record, &leads));
        Ok(v1::GetPlacementResponse { nodes: nodes.collect(), moves: moves.collect() })
    }

    async fn catalog(&self, consistency: Consistency) -> Result<Catalog, RequestError> {
        Ok(self.executor.group().read(consistency, |machine| machine.catalog().clone()).await?)
    }

    /// Commits a change to the namespace catalog and refreshes this node's cached view, so that the next call to this
    /// node sees the change.
    async fn change_catalog(&self, command: Command) -> Result<Reply, RequestError> {
        let reply = self.executor.propose(command).await?;
        self.cluster_view.refresh().await;
        Ok(reply)
    }

    /// Waits until the reachable nodes have loaded the catalog, so that the caller's next call sees its change there.
    async fn spread(&self) {
        self.catalog_sync.confirm(|node_id| self.cluster_view.is_reachable(node_id)).await;
    }

    /// Adds a namespace to the catalog and waits until it has elected a leader. Chooses the namespace's initial nodes
    /// if the command does not specify them.
    async fn create(&self, mut command: CreateNamespace) -> Result<v1::CreateNamespaceResponse, RequestError> {
        let planning = self.cluster_view.planning().await;
        if command.bootstrap_nodes.is_empty() {
            let catalog = self.catalog(Consistency::Linearizable).await?;
            let mut groups = Vec::new();
            for chosen in self.choose_nodes(&catalog, &mut command)? {
                groups.push(chosen.into_iter().map(|node_id| self.bootstrap_node(node_id)).collect::<Result<_, _>>()?);
            }
            if command.partitions.is_empty() {
                command.bootstrap_nodes = groups.pop().unwrap_or_default();
            } else {
                command
                    .partitions
                    .iter_mut()
                    .zip(groups)
                    .for_each(|(partition, nodes)| partition.bootstrap_nodes = nodes);
            }
        }
        let Reply::Namespace { record, created } = self.change_catalog(Command::CreateNamespace(command)).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        drop(planning);
        self.spread().await;
        self.await_leader(&record).await?;
        for partition in self.cluster_view.catalog().groups_of(record.namespace()).iter().skip(1) {
            self.await_leader(partition).await?;
        }
        Ok(v1::CreateNamespaceResponse { namespace: Some(self.whole(record)), created })
    }

    /// Describes the namespace whose only or first Raft group is `record`.
    fn whole(&self, record: Box<NamespaceRecord>) -> v1::Namespace {
        let leads = self.cluster_view.leads();
        let partitions =
            record.partition.and_then(|_| sum(&self.cluster_view.catalog().groups_of(record.namespace()), &leads));
        partitions.unwrap_or_else(|| namespace_of(&record, &leads))
    }

    /// Fills in the default replica count and chooses the nodes for each Raft group of a namespace. Returns an empty
    /// list if the namespace already exists.
    fn choose_nodes(
        &self,
        catalog: &Catalog,
        command: &mut CreateNamespace,
    ) -> Result<Vec<Vec<NodeId>>, NamespaceError> {
        let nodes = self.cluster_view.nodes(catalog);
        let present = catalog.groups_of(&command.name).into_iter().next();
        if command.replicas == 0 {
            let fitting = if nodes.len() < REPLICAS_DEFAULT as usize { 1 } else { REPLICAS_DEFAULT };
            command.replicas = present.as_ref().map_or(fitting, |record| record.replicas);
        }
        // The state machine checks whether an existing namespace has the same settings.
        if present.is_some() || command.name == DEFAULT_NAMESPACE {
            return Ok(Vec::new());
        }

        let replicas = command.replicas as usize;
        let mut placed = placed(catalog, &self.cluster_view.leads());
        let mut groups = Vec::new();
        for _ in 0..command.partitions.len().max(1) {
            let chosen = place(&nodes, &placed, replicas, &command.zones);
            let chosen = chosen.map_err(|source| NamespaceError::NoRoom { name: command.name.clone(), source })?;
            placed.push(GroupPlacement {
                group_id: 0,
                replicas,
                zones: command.zones.clone(),
                nodes: chosen.clone(),
                leader: chosen.first().copied(),
                bytes: 0,
                is_moving: false,
                is_overdue: false,
            });
            groups.push(chosen);
        }
        Ok(groups)
    }

    fn bootstrap_node(&self, node_id: NodeId) -> Result<BootstrapNode, NamespaceError> {
        let address = self.cluster_view.members().remove(&node_id).ok_or(NamespaceError::NotMember(node_id))?;
        Ok(BootstrapNode { node_id, peer_address: address.peer, client_address: address.client })
    }

    /// Validates a restore request as far as possible without the backup data, and selects this node to host the
    /// namespace's first replica. Returns this node's address.
    async fn check_restoration(&self, command: &mut CreateNamespace) -> Result<NodeAddress, RequestError> {
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if self.choose_nodes(&catalog, command)?.is_empty() {
            return Err(NamespaceRestoreError::Exists(command.name.clone()).into());
        }
        let bootstrap_node = self.bootstrap_node(self.executor.group().node_id)?;
        command.bootstrap_nodes = vec![bootstrap_node.clone()];
        for partition in &mut command.partitions {
            partition.bootstrap_nodes.clone_from(&command.bootstrap_nodes);
        }
        Ok(NodeAddress { peer: bootstrap_node.peer_address, client: bootstrap_node.client_address })
    }

    async fn await_leader(&self, record: &NamespaceRecord) -> Result<(), RequestError> {
        let until = Instant::now() + BOOTSTRAP_TIMEOUT;
        let reported = self.executor.group().reports.leadership(record.group_id);
        let is_led_here = || {
            dwell_consensus::peer::reports::find_lead(&self.executor.group().reports.own(), record.group_id).is_some()
        };
        while reported.borrow().leader.is_none() && !is_led_here() {
            if Instant::now() >= until {
                return Err(
                    NamespaceError::Leaderless { name: record.name.clone(), nodes: record.nodes.clone() }.into()
                );
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn describe_default(&self) -> Result<v1::Namespace, RequestError> {
        let read = self
            .executor
            .group()
            .read(Consistency::Stale, |machine| (machine.usage(), machine.is_paused(), machine.has_unhealthy_outbox()));
        let (usage, paused, has_unhealthy_outbox) = read.await?;
        let node_ids: Vec<_> = self.cluster_view.members().into_keys().collect();
        Ok(v1::Namespace {
            name: DEFAULT_NAMESPACE.to_owned(),
            group_id: DEFAULT_GROUP,
            replicas: node_ids.len() as u32,
            quotas: Some(v1::Quotas::default()),
            node_ids,
            leader_id: self.executor.group().status().leader_id,
            queues: usage.queues,
            messages: usage.messages,
            bytes: usage.bytes,
            paused,
            has_unhealthy_outbox,
            ..v1::Namespace::default()
        })
    }

    /// Checks that all replicas on a node can be placed on other nodes.
    fn check_drain(&self, catalog: &Catalog, node_id: NodeId) -> Result<(), NamespaceError> {
        let mut nodes = self.cluster_view.nodes(catalog);
        let drained = nodes.iter_mut().find(|node| node.id == node_id).ok_or(NamespaceError::NotMember(node_id))?;
        drained.state = NodeState::Draining;
        catalog.namespaces().filter(|record| record.nodes.contains(&node_id)).try_for_each(|record| {
            let room = check_capacity(&nodes, record.replicas as usize, &record.zones);
            room.map_err(|source| NamespaceError::NoRoomWithout { node_id, name: record.name.clone(), source })
        })
    }
}

/// Removes a namespace's totals unless the caller may see all of its queues.
fn redact(call: &CallContext, namespace: v1::Namespace) -> v1::Namespace {
    if call.caller.clone().within(&namespace.name).meets(&Requirement::ListAll) {
        return namespace;
    }
    let r#move = namespace.r#move.map(|it| v1::Move { bytes: None, ..it });
    v1::Namespace { queues: 0, messages: 0, bytes: 0, r#move, usage_hidden: true, ..namespace }
}

fn namespace_of(record: &NamespaceRecord, leads: &Leads) -> v1::Namespace {
    let led = leads.get(&record.group_id);
    let lead = led.map(|(_, lead)| *lead).unwrap_or_default();
    let dwell_machine::Quotas { queues, messages, bytes, connections } = record.quotas;
    v1::Namespace {
        name: record.name.clone(),
        group_id: record.group_id,
        replicas: record.replicas,
        zones: record.zones.clone(),
        quotas: Some(v1::Quotas { queues, messages, bytes, connections }),
        node_ids: record.nodes.clone(),
        leader_id: led.map(|(node_id, _)| *node_id),
        queues: lead.queues,
        messages: lead.messages,
        bytes: lead.bytes,
        r#move: move_to_proto(record, leads),
        usage_hidden: false,
        deleting: record.is_deleting,
        paused: lead.paused,
        has_unhealthy_outbox: lead.has_unhealthy_outbox,
        partitions: record.partition.map_or(0, |partition| partition.count),
    }
}

/// Describes a partitioned namespace, or returns `None` if there are no `partitions`.
fn sum(partitions: &[Arc<NamespaceRecord>], leads: &Leads) -> Option<v1::Namespace> {
    combined(partitions.first()?.namespace(), partitions.iter().map(|record| namespace_of(record, leads)))
}

/// Describes Raft groups as one namespace. It has a leader, and totals, only while every partition has one.
fn combined(name: &str, groups: impl IntoIterator<Item = v1::Namespace>) -> Option<v1::Namespace> {
    let mut groups = groups.into_iter();
    let first = groups.next()?;
    if first.name == name {
        return Some(first);
    }

    let mut whole = v1::Namespace { name: name.to_owned(), ..first };
    let mut count = 1;
    for partition in groups {
        count += 1;
        whole.node_ids.extend(partition.node_ids);
        whole.leader_id = partition.leader_id.and(whole.leader_id);
        whole.messages += partition.messages;
        whole.bytes += partition.bytes;
        whole.r#move = whole.r#move.or(partition.r#move);
        whole.paused |= partition.paused;
    }

    whole.node_ids.sort_unstable();
    whole.node_ids.dedup();
    // A restore can omit a partition.
    if whole.leader_id.is_none() || count < whole.partitions {
        whole = v1::Namespace { leader_id: None, queues: 0, messages: 0, bytes: 0, ..whole };
    }
    Some(whole)
}

fn move_to_proto(record: &NamespaceRecord, leads: &Leads) -> Option<v1::Move> {
    record.is_moving().then(|| v1::Move {
        namespace: record.name.clone(),
        to_node_ids: record.joining.clone(),
        from_node_ids: record.leaving.clone(),
        started_at_ms: signed(record.placed_at_ms),
        bytes: leads.get(&record.group_id).map(|(_, lead)| lead.bytes),
    })
}
