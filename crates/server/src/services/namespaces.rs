//! `dwell.v1.Namespaces`.

use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_consensus::types::{DEFAULT_GROUP, NodeAddress, NodeId};
use dwell_machine::{Catalog, Command, CreateNamespace, DeleteNamespace, DrainNode, Founder, NamespaceRecord, Reply};
use dwell_placement::{NodeState, check_room, place};
use dwell_proto::v1::restore_namespace_request::Part;
use dwell_proto::{DEFAULT_NAMESPACE, v1};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::{Page, Services, consistency, signed};
use crate::overview::{Leads, placed};
use crate::restoring::RestoringError;
use crate::status::{NamespaceError, RequestError};
use crate::validate;

/// How long a new namespace may take to elect its leader, before its caller is told to ask again.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(10);
const FOUNDING_LOOK_INTERVAL: Duration = Duration::from_millis(20);
/// Who sends nothing more of a backup for so long is not waited for.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);
/// Of a namespace that does not say, where there are as many nodes.
const REPLICAS_DEFAULT: u32 = 3;

#[tonic::async_trait]
impl v1::namespaces_server::Namespaces for Services {
    #[tracing::instrument(skip_all)]
    async fn create_namespace(
        &self,
        request: Request<v1::CreateNamespaceRequest>,
    ) -> Result<Response<v1::CreateNamespaceResponse>, Status> {
        let command = validate::create_namespace(request.into_inner()).map_err(RequestError::from)?;
        Ok(Response::new(self.create(command).await?))
    }

    #[tracing::instrument(skip_all)]
    async fn restore_namespace(
        &self,
        request: Request<Streaming<v1::RestoreNamespaceRequest>>,
    ) -> Result<Response<v1::CreateNamespaceResponse>, Status> {
        let mut requests = request.into_inner();
        let mut next = async || match tokio::time::timeout(PIECE_TIMEOUT, requests.message()).await {
            Ok(request) => request,
            Err(_) => Err(RequestError::from(RestoringError::Stalled(PIECE_TIMEOUT)).into()),
        };
        let out_of_order = || Status::from(RequestError::from(RestoringError::OutOfOrder));
        let Some(Part::Begin(v1::RestoreBegin { namespace: Some(namespace), manifest })) =
            next().await?.and_then(|request| request.part)
        else {
            return Err(out_of_order());
        };
        let mut command = validate::create_namespace(namespace).map_err(RequestError::from)?;
        let address = self.check_restoration(&mut command).await?;
        let mut restoration = self.restorations.begin(manifest).await.map_err(RequestError::from)?;
        while let Some(request) = next().await? {
            let Some(Part::Chunk(chunk)) = request.part else { return Err(out_of_order()) };
            let _room = self.admit_bytes(chunk.data.len()).map_err(RequestError::from)?;
            restoration = restoration.write(chunk).await.map_err(RequestError::from)?;
        }
        let turn = restoration.finish(self.group.node_id, address).await.map_err(RequestError::from)?;
        command.origin = turn.origin;
        // Not with the call: the state must stay for as long as the command may be on its way.
        let services = self.clone();
        let creating = tokio::spawn(async move { services.create(command).await.inspect(|_| turn.complete()) });
        Ok(Response::new(creating.await.map_err(|_| RequestError::UnexpectedReply)??))
    }

    #[tracing::instrument(skip_all)]
    async fn update_namespace(
        &self,
        request: Request<v1::UpdateNamespaceRequest>,
    ) -> Result<Response<v1::UpdateNamespaceResponse>, Status> {
        let command = validate::update_namespace(request.into_inner()).map_err(RequestError::from)?;
        let _planning = self.overview.planning().await;
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if let Some((replicas, record)) = command.replicas.zip(catalog.get(&command.name)) {
            let room = check_room(&self.overview.nodes(&catalog), replicas as usize, &record.zones);
            room.map_err(|source| RequestError::from(NamespaceError::NoRoom { name: record.name.clone(), source }))?;
        }
        let Reply::Namespace { record, .. } = self.change_catalog(Command::UpdateNamespace(command)).await? else {
            return Err(RequestError::UnexpectedReply.into());
        };
        Ok(Response::new(v1::UpdateNamespaceResponse {
            namespace: Some(namespace_of(&record, &self.overview.leads())),
        }))
    }

    #[tracing::instrument(skip_all)]
    async fn delete_namespace(
        &self,
        request: Request<v1::DeleteNamespaceRequest>,
    ) -> Result<Response<v1::DeleteNamespaceResponse>, Status> {
        let name = request.into_inner().name;
        validate::namespace_name("name", &name).map_err(RequestError::from)?;
        match self.propose_everywhere(Command::DeleteNamespace(DeleteNamespace { name })).await? {
            Reply::NamespaceDeleted { deleted } => Ok(Response::new(v1::DeleteNamespaceResponse { deleted })),
            _ => Err(RequestError::UnexpectedReply.into()),
        }
    }

    #[tracing::instrument(skip_all)]
    async fn describe_namespace(
        &self,
        request: Request<v1::DescribeNamespaceRequest>,
    ) -> Result<Response<v1::DescribeNamespaceResponse>, Status> {
        let name = &request.get_ref().name;
        validate::namespace_name("name", name).map_err(RequestError::from)?;
        let namespace = match self.catalog(consistency(request.metadata())).await?.get(name) {
            Some(record) => namespace_of(record, &self.overview.leads()),
            None if name == DEFAULT_NAMESPACE => self.describe_default().await?,
            None => return Err(RequestError::no_namespace(name).into()),
        };
        Ok(Response::new(v1::DescribeNamespaceResponse { namespace: Some(namespace) }))
    }

    #[tracing::instrument(skip_all)]
    async fn list_namespaces(
        &self,
        request: Request<v1::ListNamespacesRequest>,
    ) -> Result<Response<v1::ListNamespacesResponse>, Status> {
        let v1::ListNamespacesRequest { page_size, page_token } = request.get_ref();
        let page_size = validate::page_size(*page_size).map_err(RequestError::from)?;
        let (catalog, leads) = (self.catalog(consistency(request.metadata())).await?, self.overview.leads());
        let mut all: Vec<_> = catalog.namespaces().map(|record| namespace_of(record, &leads)).collect();
        all.push(self.describe_default().await?);
        all.retain(|namespace| namespace.name > *page_token);
        all.sort_by(|one, other| one.name.cmp(&other.name));
        let page = Page::of(all, page_size);
        let next_page_token = page.last().map(|last| last.name.clone()).unwrap_or_default();
        Ok(Response::new(v1::ListNamespacesResponse { namespaces: page.items, next_page_token }))
    }

    #[tracing::instrument(skip_all, fields(node_id = request.get_ref().node_id))]
    async fn drain_node(
        &self,
        request: Request<v1::DrainNodeRequest>,
    ) -> Result<Response<v1::DrainNodeResponse>, Status> {
        let v1::DrainNodeRequest { node_id, cancel } = request.into_inner();
        validate::node_id("node_id", node_id).map_err(RequestError::from)?;
        let _planning = self.overview.planning().await;
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if !cancel {
            self.check_drain(&catalog, node_id).map_err(RequestError::from)?;
        } else if !catalog.is_draining(node_id) && !self.overview.members().contains_key(&node_id) {
            return Err(RequestError::from(NamespaceError::NotMember(node_id)).into());
        }
        self.change_catalog(Command::DrainNode(DrainNode { node_id, cancel })).await?;
        let replicas = catalog.namespaces().filter(|record| record.is_on(node_id)).count() as u32;
        Ok(Response::new(v1::DrainNodeResponse { replicas }))
    }

    #[tracing::instrument(skip_all)]
    async fn get_placement(
        &self,
        request: Request<v1::GetPlacementRequest>,
    ) -> Result<Response<v1::GetPlacementResponse>, Status> {
        let (catalog, leads) = (self.catalog(consistency(request.metadata())).await?, self.overview.leads());
        let nodes = self.overview.nodes(&catalog).into_iter().map(|node| {
            let held = || catalog.namespaces().filter(|record| record.is_on(node.id));
            let held_leads = || held().filter_map(|record| leads.get(&record.group_id));
            v1::PlacedNode {
                node_id: node.id,
                answers: self.overview.answers(node.id),
                draining: catalog.is_draining(node.id),
                replicas: held().count() as u32,
                leaders: held_leads().filter(|(leader, _)| *leader == node.id).count() as u32,
                bytes: held_leads().map(|(_, lead)| lead.bytes).sum(),
                zone: node.zone,
            }
        });
        let moves = catalog.namespaces().filter_map(|record| move_of(record, &leads));
        Ok(Response::new(v1::GetPlacementResponse { nodes: nodes.collect(), moves: moves.collect() }))
    }
}

impl Services {
    async fn catalog(&self, consistency: Consistency) -> Result<Catalog, RequestError> {
        Ok(self.group.read(consistency, |machine| machine.catalog().clone()).await?)
    }

    /// Commits a command; who calls this node next sees what came of it.
    async fn change_catalog(&self, command: Command) -> Result<Reply, RequestError> {
        let reply = self.propose(command).await?;
        self.overview.refresh().await;
        Ok(reply)
    }

    /// Has a namespace in the catalog, placed unless it has its founders, and waits for its leader.
    async fn create(&self, mut command: CreateNamespace) -> Result<v1::CreateNamespaceResponse, RequestError> {
        let planning = self.overview.planning().await;
        if command.founders.is_empty() {
            let catalog = self.catalog(Consistency::Linearizable).await?;
            let chosen = self.choose_nodes(&catalog, &mut command)?;
            command.founders = chosen.into_iter().map(|node_id| self.founder(node_id)).collect::<Result<_, _>>()?;
        }
        let Reply::Namespace { record, created } = self.change_catalog(Command::CreateNamespace(command)).await? else {
            return Err(RequestError::UnexpectedReply);
        };
        drop(planning);
        // A node may still serve a deleted namespace of the same name, if the deletion did not finish waiting.
        self.lease.barrier().await?;
        let leads = self.await_leader(&record).await?;
        Ok(v1::CreateNamespaceResponse { namespace: Some(namespace_of(&record, &leads)), created })
    }

    /// Settles how many replicas a namespace has, and answers where they would be; nowhere if it is there already.
    fn choose_nodes(&self, catalog: &Catalog, command: &mut CreateNamespace) -> Result<Vec<NodeId>, NamespaceError> {
        let (nodes, present) = (self.overview.nodes(catalog), catalog.get(&command.name));
        if command.replicas == 0 {
            let fitting = if nodes.len() < REPLICAS_DEFAULT as usize { 1 } else { REPLICAS_DEFAULT };
            command.replicas = present.map_or(fitting, |record| record.replicas);
        }
        // The machine says whether one that is there is the same.
        if present.is_some() || command.name == DEFAULT_NAMESPACE {
            return Ok(Vec::new());
        }
        let chosen = place(&nodes, &placed(catalog, &self.overview.leads()), command.replicas as usize, &command.zones);
        chosen.map_err(|source| NamespaceError::NoRoom { name: command.name.clone(), source })
    }

    fn founder(&self, node_id: NodeId) -> Result<Founder, NamespaceError> {
        let address = self.overview.members().remove(&node_id).ok_or(NamespaceError::NotMember(node_id))?;
        Ok(Founder { node_id, peer_address: address.peer, client_address: address.client })
    }

    /// Refuses what can be refused before a backup is sent, and makes this node the founder. Answers its address.
    async fn check_restoration(&self, command: &mut CreateNamespace) -> Result<NodeAddress, RequestError> {
        let catalog = self.catalog(Consistency::Linearizable).await?;
        if self.choose_nodes(&catalog, command)?.is_empty() {
            return Err(RestoringError::Exists(command.name.clone()).into());
        }
        let founder = self.founder(self.group.node_id)?;
        command.founders = vec![founder.clone()];
        Ok(NodeAddress { peer: founder.peer_address, client: founder.client_address })
    }

    async fn await_leader(&self, record: &NamespaceRecord) -> Result<Leads, RequestError> {
        let (until, reported) = (Instant::now() + FOUNDING_TIMEOUT, self.group.reports.leadership(record.group_id));
        let is_led_here = || dwell_consensus::reports::lead_in(&self.group.reports.own(), record.group_id).is_some();
        while reported.borrow().leader.is_none() && !is_led_here() {
            if Instant::now() >= until {
                return Err(
                    NamespaceError::Leaderless { name: record.name.clone(), nodes: record.nodes.clone() }.into()
                );
            }
            tokio::time::sleep(FOUNDING_LOOK_INTERVAL).await;
        }
        Ok(self.overview.leads())
    }

    async fn describe_default(&self) -> Result<v1::Namespace, RequestError> {
        let usage = self.group.read(Consistency::Stale, |machine| machine.usage()).await?;
        let node_ids: Vec<_> = self.overview.members().into_keys().collect();
        Ok(v1::Namespace {
            name: DEFAULT_NAMESPACE.to_owned(),
            group_id: DEFAULT_GROUP,
            replicas: node_ids.len() as u32,
            quotas: Some(v1::Quotas::default()),
            node_ids,
            leader_id: self.group.status().leader_id,
            queues: usage.queues,
            messages: usage.messages,
            bytes: usage.bytes,
            ..v1::Namespace::default()
        })
    }

    /// Looks whether all that is on a node has room on the others.
    fn check_drain(&self, catalog: &Catalog, node_id: NodeId) -> Result<(), NamespaceError> {
        let mut nodes = self.overview.nodes(catalog);
        let drained = nodes.iter_mut().find(|node| node.id == node_id).ok_or(NamespaceError::NotMember(node_id))?;
        drained.state = NodeState::Draining;
        catalog.namespaces().filter(|record| record.nodes.contains(&node_id)).try_for_each(|record| {
            let room = check_room(&nodes, record.replicas as usize, &record.zones);
            room.map_err(|source| NamespaceError::NoRoomWithout { node_id, name: record.name.clone(), source })
        })
    }

    /// Refuses to let a member go that answers and holds replicas. One that is lost for good is replaced when it has gone, unless a
    /// namespace needs it for that.
    pub(super) async fn check_removal(&self, node_id: NodeId, accept_loss: bool) -> Result<(), NamespaceError> {
        let (catalog, mut members) = (self.overview.refresh().await, self.overview.members());
        let held: Vec<_> = catalog.namespaces().filter(|record| record.is_on(node_id)).collect();
        if members.remove(&node_id).is_none() || held.is_empty() {
            return Ok(());
        }
        if self.overview.answers(node_id) {
            return Err(NamespaceError::NotDrained { node_id, replicas: held.len() });
        }
        let leads = self.overview.leads();
        let mut lost = held.into_iter().filter(|record| {
            let is_led_without = leads.get(&record.group_id).is_some_and(|(leader, _)| *leader != node_id);
            !is_led_without && !keeps_majority(record, |voter| members.contains_key(voter))
        });
        match lost.next() {
            Some(first) if !accept_loss => {
                Err(NamespaceError::Needed { node_id, name: first.name.clone(), namespaces: 1 + lost.count() })
            }
            _ => Ok(()),
        }
    }
}

/// Whether those that stay could elect a leader. Amid a move the voters may be those of before or those of after.
fn keeps_majority(record: &NamespaceRecord, stays: impl Fn(&NodeId) -> bool) -> bool {
    let before = record.nodes.iter().filter(|node_id| !record.joining.contains(node_id)).chain(&record.leaving);
    let is_enough = |voters: Vec<&NodeId>| voters.iter().filter(|voter| stays(voter)).count() * 2 > voters.len();
    is_enough(before.collect()) && is_enough(record.nodes.iter().collect())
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
        r#move: move_of(record, leads),
    }
}

fn move_of(record: &NamespaceRecord, leads: &Leads) -> Option<v1::Move> {
    record.is_moving().then(|| v1::Move {
        namespace: record.name.clone(),
        to_node_ids: record.joining.clone(),
        from_node_ids: record.leaving.clone(),
        began_at_ms: signed(record.placed_at_ms),
        bytes: leads.get(&record.group_id).map(|(_, lead)| lead.bytes),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_needs_most_of_its_nodes_of_before_and_of_after_a_move() {
        let without = |gone: &[NodeId], nodes: &[NodeId], joining: &[NodeId], leaving: &[NodeId]| {
            let (nodes, joining, leaving) = (nodes.to_vec(), joining.to_vec(), leaving.to_vec());
            let record = NamespaceRecord { nodes, joining, leaving, ..NamespaceRecord::default() };
            keeps_majority(&record, |voter| !gone.contains(voter))
        };
        assert!(!without(&[1], &[1], &[], &[]));
        assert!(without(&[1], &[1, 2, 3], &[], &[]));
        assert!(!without(&[1, 2], &[1, 2, 3], &[], &[]));
        assert!(without(&[1], &[2, 3, 4], &[4], &[1]));
        assert!(!without(&[1], &[2], &[2], &[1]), "the copy may not be whole");
        assert!(!without(&[2], &[2], &[2], &[1]), "the copy may be the only voter");
    }
}
