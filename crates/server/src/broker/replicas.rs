//! The namespace replicas running on this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::types::GroupId;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::broker::local::LocalBroker;
use crate::broker::resources::Resources;
use crate::namespaces::cluster_view::ClusterView;

/// How long a node waits for its namespaces at startup before it reports itself as ready anyway. Without this timeout,
/// one namespace that has lost its quorum would block access to all other namespaces.
const START_TIMEOUT: Duration = Duration::from_secs(60);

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
    /// Whether startup is complete. Set the first time that every replica on this node has a leader.
    have_begun: Arc<AtomicBool>,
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
            have_begun: Arc::default(),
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

    /// Returns the namespaces whose local replica is still starting or recovering. Includes only replicas that count
    /// toward a quorum.
    pub fn awaited(&self) -> Vec<String> {
        let (system, catalog) = (self.cluster_view.system(), self.cluster_view.catalog());
        let is_starting = !self.have_begun.load(Ordering::Relaxed) && self.uptime() < START_TIMEOUT;
        let node_id = system.node_id;
        let own = catalog.namespaces().filter(|it| it.nodes.contains(&node_id) && !it.joining.contains(&node_id));
        let awaited = own.filter(|record| match self.get(record.group_id) {
            Some(replica) if replica.resources.group.recovery().gate().is_recovering() => {
                is_starting || system.reports.leadership(record.group_id).borrow().leader.is_some()
            }
            Some(replica) => is_starting && !has_joined(&replica.resources.group),
            // Do not wait for a replica that needs manual repair if it is the namespace's only replica. Waiting would
            // block access to the other namespaces.
            None if self.offline.lock().contains_key(&record.group_id) => record.nodes.len() > 1,
            None => is_starting,
        });
        let awaited: Vec<_> = awaited.map(|record| record.name.clone()).collect();
        self.have_begun.fetch_or(awaited.is_empty(), Ordering::Relaxed);
        awaited
    }
}

/// Returns whether a replica has applied a log entry written by the current leader. If so, the replica's log matches
/// the leader's.
fn has_joined(group: &Group) -> bool {
    let own = group.leadership.borrow().clone();
    // On a follower, rely on other nodes' reports to identify the leader. The follower's own view may be stale after a
    // restart.
    let current = if own.is_local { own } else { group.reports.leadership(group.group_id).borrow().clone() };
    current.leader.is_some()
        && group.progress().last_applied().is_some_and(|applied| applied.leader_id.term >= current.term)
}
