//! The namespace replicas running on this node.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::{CatalogSync, NotServing};
use dwell_consensus::group::Group;
use dwell_consensus::types::{GroupId, NodeId};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::broker::local::LocalBroker;
use crate::broker::resources::Resources;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::readiness::{CatchUp, Position, ReplicaState};

/// This node's replica of one namespace.
pub struct Replica {
    /// The resources that the replica uses to serve requests, including its Raft group.
    pub resources: Resources,
    /// The replica's request handlers. They are created lazily, because most followers never use them.
    pub broker: LazyLock<Arc<LocalBroker>, Box<dyn FnOnce() -> Arc<LocalBroker> + Send>>,
    /// The replica's metrics registry.
    pub registry: Registry,
}

/// The running replicas, keyed by group ID.
pub type Running = BTreeMap<GroupId, Arc<Replica>>;

/// The set of replicas on this node. Cheap to clone.
#[derive(Clone)]
pub struct Replicas {
    cluster_view: ClusterView,
    running: Arc<watch::Sender<Running>>,
    /// The replicas that are assigned to this node but cannot run, with an error message for each.
    offline: Arc<Mutex<BTreeMap<GroupId, String>>>,
    started: Instant,
    /// The progress of the replicas that this node had at its first readiness check. Namespaces that are created later
    /// have nothing to catch up on, and replicas that move here catch up before they vote.
    catch_up: Arc<Mutex<Option<BTreeMap<GroupId, CatchUp>>>>,
    elected: Arc<Notify>,
}

impl Replicas {
    /// Creates an empty set of replicas.
    pub fn new(cluster_view: ClusterView) -> Replicas {
        Replicas {
            cluster_view,
            running: Arc::default(),
            offline: Arc::default(),
            started: Instant::now(),
            catch_up: Arc::default(),
            elected: Arc::default(),
        }
    }

    /// Returns the time since the node started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Adds a replica, so that it starts receiving calls.
    pub fn insert(&self, replica: Replica) {
        self.running.send_modify(|running| drop(running.insert(replica.resources.group.group_id, Arc::new(replica))));
    }

    /// Removes a replica, so that it receives no more calls.
    pub fn remove(&self, group_id: GroupId) -> Option<Arc<Replica>> {
        let mut removed = None;
        self.running.send_modify(|running| removed = running.remove(&group_id));
        removed
    }

    /// Marks a replica as offline with the given reason, or clears its offline status if `reason` is `None`.
    pub fn set_offline(&self, group_id: GroupId, reason: Option<String>) {
        match reason {
            Some(reason) => self.offline.lock().insert(group_id, reason),
            None => self.offline.lock().remove(&group_id),
        };
    }

    /// Describes the offline replicas, one per line.
    pub fn describe_offline(&self) -> String {
        let catalog = self.cluster_view.catalog();
        let describe = |(group_id, reason): (&GroupId, &String)| {
            Some(format!("the replica of namespace `{}` is offline: {reason}\n", catalog.by_group_id(*group_id)?.name))
        };
        self.offline.lock().iter().filter_map(describe).collect()
    }

    /// Returns the running replica of a Raft group.
    pub fn get(&self, group_id: GroupId) -> Option<Arc<Replica>> {
        self.running.borrow().get(&group_id).cloned()
    }

    /// Returns the running replica of a namespace.
    pub fn named(&self, namespace: &str) -> Option<Arc<Replica>> {
        self.get(self.cluster_view.catalog().get(namespace)?.group_id)
    }

    /// Subscribes to changes in the set of running replicas.
    pub fn watch(&self) -> watch::Receiver<Running> {
        self.running.subscribe()
    }

    /// Returns the signal that the only replica of a namespace has become its leader.
    pub fn elected(&self) -> &Arc<Notify> {
        &self.elected
    }

    /// Returns all Raft groups on this node, starting with the system group.
    pub fn groups(&self) -> Vec<Group> {
        let running = self.running.borrow();
        let others = running.values().map(|replica| &replica.resources.group);
        std::iter::once(self.cluster_view.system()).chain(others).cloned().collect()
    }

    /// Returns whether this node has a replica, other than that of `default`, whose leader it is or is connected to.
    /// Only namespaces on at least `nodes_min` nodes count.
    pub fn serves_any(&self, nodes_min: usize) -> bool {
        let system = self.cluster_view.system();
        let leads = self.cluster_view.leads();
        let catalog = self.cluster_view.catalog();
        let own = system.reports.own();
        let is_served = |leader: &NodeId| *leader == system.node_id || own.connected.contains(leader);
        let mut hosted =
            catalog.namespaces().filter(|it| it.nodes.len() >= nodes_min && self.get(it.group_id).is_some());
        hosted.any(|record| leads.get(&record.group_id).is_some_and(|(leader, _)| is_served(leader)))
    }

    /// Returns the namespaces whose local replica counts toward a quorum, but cannot vote or is still catching up.
    /// The node must have caught up with the catalog, because a stale catalog may omit namespaces.
    pub fn awaited(&self) -> Vec<String> {
        let catalog = self.cluster_view.catalog();
        let leads = self.cluster_view.leads();
        let node_id = self.cluster_view.system().node_id;
        // A replica that is moving away keeps its vote until the move completes.
        let own: Vec<_> =
            catalog.namespaces().filter(|it| it.is_on(node_id) && !it.joining.contains(&node_id)).collect();
        let mut catch_up = self.catch_up.lock();
        let catch_up =
            catch_up.get_or_insert_with(|| own.iter().map(|it| (it.group_id, CatchUp::AwaitingLeader)).collect());
        let mut awaited = Vec::new();
        for record in own {
            let group_id = record.group_id;
            // An only replica that needs manual repair cannot get a leader, so waiting would not help.
            if record.nodes.len() == 1 && self.offline.lock().contains_key(&group_id) {
                continue;
            }
            // Use the leader's own report, because a follower's view may be stale after a restart.
            let leader = leads.get(&group_id).map(|&(leader_id, lead)| Position {
                term: lead.term,
                leader_id,
                index: lead.committed_index,
            });
            let mut done = CatchUp::Done;
            if catch_up.get_mut(&group_id).unwrap_or(&mut done).must_wait(self.state(group_id), leader, self.uptime()) {
                awaited.push(record.name.clone());
            }
        }
        awaited
    }

    /// Returns the groups in which this node is catching up. Until the system group has caught up, these are that group
    /// and all that the node hosts. After that, they are the groups of the [awaited](Self::awaited) namespaces.
    pub fn catching_up(&self, catalog_sync: &CatalogSync) -> Vec<GroupId> {
        let catalog = self.cluster_view.catalog();
        if catalog_sync.has_caught_up() {
            return self.awaited().iter().filter_map(|name| Some(catalog.get(name)?.group_id)).collect();
        }

        // A node that has fallen back to its stored catalog serves its namespaces, and cannot tell how far they lag.
        let is_starting = catalog_sync.check() == Err(NotServing::CatchingUp);
        let system = self.cluster_view.system();
        let hosted = catalog.namespaces().filter(|it| is_starting && it.is_on(system.node_id));
        hosted.map(|it| it.group_id).chain([system.group_id]).collect()
    }

    fn state(&self, group_id: GroupId) -> ReplicaState {
        match self.get(group_id) {
            Some(replica) if replica.resources.group.recovery().gate().is_recovering() => ReplicaState::Damaged,
            Some(replica) => {
                let applied = replica.resources.group.progress().last_applied();
                let applied = applied.map(|entry| Position {
                    term: entry.leader_id.term,
                    leader_id: entry.leader_id.node_id,
                    index: entry.index,
                });
                ReplicaState::Applied(applied.unwrap_or_default())
            }
            None if self.offline.lock().contains_key(&group_id) => ReplicaState::Damaged,
            None => ReplicaState::Opening,
        }
    }
}
