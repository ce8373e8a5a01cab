//! What a node knows of the namespaces and of where they are: the catalog as it has applied it, and what the nodes say.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::reports::Lead;
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::Catalog;
use dwell_placement::{Node, NodeState, Placed};
use tokio::sync::{Mutex, MutexGuard, Notify, watch};

/// How long it may take to learn that the catalog is the leader's.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(2);
/// A member that has not answered for so long is given nothing.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Who leads each group, and what it says of it.
pub type Leads = BTreeMap<GroupId, (NodeId, Lead)>;

/// Cheap to clone.
#[derive(Clone)]
pub struct Overview(Arc<Inner>);

struct Inner {
    system: Group,
    catalog: watch::Sender<Arc<Catalog>>,
    /// Held while the catalog is read, so that what was read later is not overwritten by what was read before.
    refreshing: Mutex<()>,
    planning: Mutex<()>,
    /// A member that is silent for so long is gone; none: never.
    replace_after: Option<Duration>,
}

impl Overview {
    /// Follows the system group's catalog. `changed` is notified when that may be another than before.
    pub async fn start(system: Group, changed: Arc<Notify>, replace_after: Option<Duration>) -> Overview {
        let (catalog, refreshing, planning) = Default::default();
        let overview = Overview(Arc::new(Inner { system, catalog, refreshing, planning, replace_after }));
        overview.refresh().await;
        let follower = overview.clone();
        overview.system().spawn(async move {
            loop {
                changed.notified().await;
                follower.refresh().await;
            }
        });
        overview
    }

    /// The system group.
    pub fn system(&self) -> &Group {
        &self.0.system
    }

    /// The catalog, as far as this node has applied the log. After a start it may be older than what the node had acted on.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalog.borrow().clone()
    }

    /// The same, as it changes.
    pub fn catalogs(&self) -> watch::Receiver<Arc<Catalog>> {
        self.0.catalog.subscribe()
    }

    /// Takes in at once what has been applied here.
    pub async fn refresh(&self) -> Arc<Catalog> {
        let _refreshing = self.0.refreshing.lock().await;
        // An error means that the node stops.
        if let Ok(read) = self.system().read(Consistency::Stale, |machine| machine.catalog().clone()).await
            && *self.catalog() != read
        {
            self.system().reports.retain(|group_id| !read.is_deleted(group_id));
            self.0.catalog.send_replace(Arc::new(read));
        }
        self.catalog()
    }

    /// The catalog as the system group's leader has it now; none if there is no leader to ask.
    pub async fn current(&self) -> Option<Arc<Catalog>> {
        tokio::time::timeout(LEVEL_TIMEOUT, self.system().level()).await.ok()?;
        Some(self.refresh().await)
    }

    /// Held from a look at the placement until what was decided by it is in the catalog.
    pub async fn planning(&self) -> MutexGuard<'_, ()> {
        self.0.planning.lock().await
    }

    /// The cluster's members that have a vote.
    pub fn members(&self) -> BTreeMap<NodeId, NodeAddress> {
        let members = self.system().status().members.into_iter();
        members.filter_map(|(node_id, address, votes)| votes.then_some((node_id, address))).collect()
    }

    /// What the nodes that answer, and this one, say that they lead. The latest term counts.
    pub fn leads(&self) -> Leads {
        let Group { reports, node_id, .. } = self.system();
        let mut all = reports.heard().borrow().clone();
        all.insert(*node_id, reports.own());
        let mut leads = Leads::new();
        for (node_id, report) in all {
            for lead in &report.leads {
                if leads.get(&lead.group_id).is_none_or(|(_, known)| known.term <= lead.term) {
                    leads.insert(lead.group_id, (node_id, *lead));
                }
            }
        }
        leads
    }

    /// True if a member has answered lately.
    pub fn answers(&self, node_id: NodeId) -> bool {
        self.system().announcements.silence_of(node_id).is_none_or(|silence| silence < SILENCE_MAX)
    }

    /// The members, as a new namespace may be placed on them.
    pub fn nodes(&self, catalog: &Catalog) -> Vec<Node> {
        let announcements = &self.system().announcements;
        let node = |id: NodeId| {
            let silence = announcements.silence_of(id);
            let state = match silence.zip(self.0.replace_after) {
                Some((silence, replace_after)) if silence >= replace_after => NodeState::Gone,
                _ if catalog.is_draining(id) => NodeState::Draining,
                _ if self.answers(id) => NodeState::Up,
                _ => NodeState::Silent,
            };
            Node { id, zone: announcements.of(id).map(|said| said.zone).unwrap_or_default(), state }
        };
        self.members().into_keys().map(node).collect()
    }

    /// The same, as something may be moved to them: not to one that has just started, stops, or is short of room.
    pub fn steady_nodes(&self, catalog: &Catalog) -> Vec<Node> {
        let Group { reports, announcements, node_id, .. } = self.system();
        let heard = reports.heard().borrow().clone();
        let mut nodes = self.nodes(catalog);
        for node in nodes.iter_mut().filter(|node| node.state == NodeState::Up) {
            let report = if node.id == *node_id { Some(reports.own()) } else { heard.get(&node.id).cloned() };
            let has_room = announcements.of(node.id).is_some_and(|said| said.exhausted.is_none());
            if report.is_none_or(|report| report.is_passing) || !has_room {
                node.state = NodeState::Silent;
            }
        }
        nodes
    }
}

/// The namespaces, as the planner wants them.
pub fn placed(catalog: &Catalog, leads: &Leads) -> Vec<Placed> {
    let placed = catalog.namespaces().map(|record| {
        let lead = leads.get(&record.group_id);
        Placed {
            group_id: record.group_id,
            replicas: record.replicas as usize,
            zones: record.zones.clone(),
            nodes: record.nodes.clone(),
            leader: lead.map(|(node_id, _)| *node_id),
            bytes: lead.map_or(0, |(_, lead)| lead.bytes),
            is_moving: record.is_moving(),
            is_overdue: false,
        }
    });
    placed.collect()
}
