//! A node's view of the cluster, built from its copy of the namespace catalog and the status reports of other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::peer::reports::Lead;
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::Catalog;
use dwell_placement::{GroupPlacement, Node, NodeState};
use tokio::sync::{Mutex, MutexGuard, Notify, watch};

use crate::forced_scale_down::ForcedScaleDown;

/// The timeout for bringing this node's namespace catalog up to date with the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// The time after which an unresponsive member is considered unreachable and is no longer assigned new work.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Maps each Raft group to its leader and to the status that the leader last reported.
pub type Leads = BTreeMap<GroupId, (NodeId, Lead)>;

/// A node's view of the namespace catalog, the cluster membership and each namespace's leader. Cheap to clone.
#[derive(Clone)]
pub struct ClusterView(Arc<Inner>);

struct Inner {
    system: Group,
    catalog: watch::Sender<Arc<Catalog>>,
    /// A lock that serializes refreshes, so that an older catalog cannot overwrite a newer one.
    refreshing: Mutex<()>,
    planning: Mutex<()>,
    /// The time after which an unreachable member is considered permanently lost. `None` disables the timeout.
    replace_after: Option<Duration>,
}

impl ClusterView {
    /// Starts tracking the namespace catalog, which is stored in the system Raft group. The caller must notify
    /// `changed` whenever the catalog may have changed.
    pub async fn start(system: Group, changed: Arc<Notify>, replace_after: Option<Duration>) -> ClusterView {
        let catalog = Default::default();
        let refreshing = Default::default();
        let planning = Default::default();
        let cluster_view = ClusterView(Arc::new(Inner { system, catalog, refreshing, planning, replace_after }));
        cluster_view.refresh().await;
        let follower = cluster_view.clone();
        cluster_view.system().spawn(async move {
            loop {
                changed.notified().await;
                follower.refresh().await;
            }
        });
        cluster_view
    }

    /// Returns the system Raft group, which stores the users and the namespace catalog.
    pub fn system(&self) -> &Group {
        &self.0.system
    }

    /// Returns this node's copy of the namespace catalog. A restart may revert this copy to an older version.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalog.borrow().clone()
    }

    /// Subscribes to changes in the namespace catalog.
    pub fn catalogs(&self) -> watch::Receiver<Arc<Catalog>> {
        self.0.catalog.subscribe()
    }

    /// Reloads the namespace catalog from the local state machine, and returns the catalog.
    pub async fn refresh(&self) -> Arc<Catalog> {
        let _refreshing = self.0.refreshing.lock().await;
        // The read fails only if the node is shutting down.
        if let Ok(read) = self.system().read(Consistency::Stale, |machine| machine.catalog().clone()).await
            && *self.catalog() != read
        {
            self.system().reports.retain(|group_id| !read.is_deleted(group_id));
            self.0.catalog.send_replace(Arc::new(read));
        }
        self.catalog()
    }

    /// Catches up with the system group's leader and returns the current catalog, or `None` if no leader responds in
    /// time.
    pub async fn current(&self) -> Option<Arc<Catalog>> {
        tokio::time::timeout(CATCH_UP_TIMEOUT, self.system().recovery().catch_up()).await.ok()?;
        Some(self.refresh().await)
    }

    /// Acquires the lock that serializes replica placement decisions. Take the lock before reading the current
    /// placement, and hold it until the decision is committed to the catalog.
    pub async fn planning(&self) -> MutexGuard<'_, ()> {
        self.0.planning.lock().await
    }

    /// Returns the voting members of the cluster.
    pub fn members(&self) -> BTreeMap<NodeId, NodeAddress> {
        let members = self.system().status().members.into_iter();
        members.filter_map(|(node_id, address, votes)| votes.then_some((node_id, address))).collect()
    }

    /// Returns the leader of each Raft group, as reported by this node and its reachable peers. If reports conflict,
    /// the one with the highest term wins.
    pub fn leads(&self) -> Leads {
        let Group { reports, node_id, .. } = self.system();
        let mut all = reports.subscribe().borrow().clone();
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

    /// Returns whether a member has responded recently.
    pub fn is_reachable(&self, node_id: NodeId) -> bool {
        self.system().announcements.since_last_contact(node_id).is_none_or(|silence| silence < SILENCE_MAX)
    }

    /// Returns the scale-down that would explain why the last pods among the members are unreachable, if they are.
    pub fn forced_scale_down(&self) -> Option<ForcedScaleDown> {
        let members = self.members();
        ForcedScaleDown::detect(members.iter().map(|(id, address)| (address.peer.as_str(), self.is_reachable(*id))))
    }

    /// Returns the members with their zones and states, as candidates for placing a new namespace.
    pub fn nodes(&self, catalog: &Catalog) -> Vec<Node> {
        let announcements = &self.system().announcements;
        let node = |id: NodeId| {
            let silence = announcements.since_last_contact(id);
            let state = match silence.zip(self.0.replace_after) {
                Some((silence, replace_after)) if silence >= replace_after => NodeState::Gone,
                _ if catalog.is_draining(id) => NodeState::Draining,
                _ if self.is_reachable(id) => NodeState::Up,
                _ => NodeState::Silent,
            };
            Node { id, zone: announcements.get(id).map(|announcement| announcement.zone).unwrap_or_default(), state }
        };
        self.members().into_keys().map(node).collect()
    }

    /// Returns the nodes to consider as destinations for a replica move. Members that are starting, stopping, or low on
    /// memory or disk space are included but marked as unavailable.
    pub fn move_targets(&self, catalog: &Catalog) -> Vec<Node> {
        let Group { reports, announcements, node_id, .. } = self.system();
        let heard = reports.subscribe().borrow().clone();
        let mut nodes = self.nodes(catalog);
        for node in nodes.iter_mut().filter(|node| node.state == NodeState::Up) {
            let report = if node.id == *node_id { Some(reports.own()) } else { heard.get(&node.id).cloned() };
            let has_capacity = announcements.get(node.id).is_some_and(|announcement| announcement.exhausted.is_none());
            if report.is_none_or(|report| report.is_ineligible) || !has_capacity {
                node.state = NodeState::Silent;
            }
        }
        nodes
    }
}

/// Converts the namespaces in the catalog to the input format of the replica placement planner.
pub fn placed(catalog: &Catalog, leads: &Leads) -> Vec<GroupPlacement> {
    let placed = catalog.namespaces().map(|record| {
        let lead = leads.get(&record.group_id);
        GroupPlacement {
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
