//! The replicas of namespaces that run on this node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::types::GroupId;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::service::Routes;

use crate::overview::Overview;
use crate::services::Services;

/// How long a node that has started waits for its namespaces before it is ready without them: one that has lost its majority is
/// not to keep clients from all others.
const START_PATIENCE: Duration = Duration::from_secs(60);

/// One namespace on this node.
pub struct Replica {
    /// Its group, and all that answers calls.
    pub services: Services,
    /// Those services, for the client port and the peer port. Made when they are first called: those of most followers never are.
    pub routes: LazyLock<Routes, Box<dyn FnOnce() -> Routes + Send>>,
    /// Its own metrics.
    pub registry: Registry,
}

/// By their groups.
pub type Running = BTreeMap<GroupId, Arc<Replica>>;

/// All of them; cheap to clone.
#[derive(Clone)]
pub struct Replicas {
    overview: Overview,
    running: Arc<watch::Sender<Running>>,
    /// The replicas that should run but cannot, each with the reason.
    offline: Arc<Mutex<BTreeMap<GroupId, String>>>,
    started: Instant,
    /// All have had a leader at one moment.
    have_begun: Arc<AtomicBool>,
}

impl Replicas {
    /// None runs yet.
    pub fn new(overview: Overview) -> Replicas {
        Replicas {
            overview,
            running: Arc::default(),
            offline: Arc::default(),
            started: Instant::now(),
            have_begun: Arc::default(),
        }
    }

    /// How long ago the node has started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Has a replica take calls.
    pub fn insert(&self, replica: Replica) {
        self.running.send_modify(|running| drop(running.insert(replica.services.group.group_id, Arc::new(replica))));
    }

    /// Has it take no more.
    pub fn remove(&self, group_id: GroupId) -> Option<Arc<Replica>> {
        let mut removed = None;
        self.running.send_modify(|running| removed = running.remove(&group_id));
        removed
    }

    /// Records why a replica cannot run, or clears that record.
    pub fn set_offline(&self, group_id: GroupId, reason: Option<String>) {
        match reason {
            Some(reason) => self.offline.lock().insert(group_id, reason),
            None => self.offline.lock().remove(&group_id),
        };
    }

    /// Describes the offline replicas, one per line.
    pub fn describe_offline(&self) -> String {
        let catalog = self.overview.catalog();
        let describe = |(group_id, reason): (&GroupId, &String)| {
            Some(format!("the replica of namespace `{}` is offline: {reason}\n", catalog.of_group(*group_id)?.name))
        };
        self.offline.lock().iter().filter_map(describe).collect()
    }

    /// That of a group.
    pub fn get(&self, group_id: GroupId) -> Option<Arc<Replica>> {
        self.running.borrow().get(&group_id).cloned()
    }

    /// That of a namespace.
    pub fn named(&self, namespace: &str) -> Option<Arc<Replica>> {
        self.get(self.overview.catalog().get(namespace)?.group_id)
    }

    /// As they come and go.
    pub fn watch(&self) -> watch::Receiver<Running> {
        self.running.subscribe()
    }

    /// All groups of this node, the system group first.
    pub fn groups(&self) -> Vec<Group> {
        let running = self.running.borrow();
        let others = running.values().map(|replica| &replica.services.group);
        std::iter::once(self.overview.system()).chain(others).cloned().collect()
    }

    /// How many namespaces count on this node for their majority, and it is of no use to them yet: it has just started, or copies
    /// what it has lost.
    pub fn awaited(&self) -> usize {
        let (system, catalog) = (self.overview.system(), self.overview.catalog());
        let is_starting = !self.have_begun.load(Ordering::Relaxed) && self.uptime() < START_PATIENCE;
        let node_id = system.node_id;
        let own = catalog.namespaces().filter(|it| it.nodes.contains(&node_id) && !it.joining.contains(&node_id));
        let awaited = own.filter(|record| match self.get(record.group_id) {
            Some(replica) if replica.services.group.gate.is_recovering() => {
                is_starting || system.reports.leadership(record.group_id).borrow().leader.is_some()
            }
            Some(replica) => is_starting && !has_joined(&replica.services.group),
            // An only replica that needs an operator must not keep clients from the other namespaces.
            None if self.offline.lock().contains_key(&record.group_id) => record.nodes.len() > 1,
            None => is_starting,
        });
        let awaited = awaited.count();
        self.have_begun.fetch_or(awaited == 0, Ordering::Relaxed);
        awaited
    }
}

/// Returns whether a replica has applied an entry of its current leader, which shows that their logs match.
fn has_joined(group: &Group) -> bool {
    let own = group.leadership.borrow().clone();
    // After a restart, a follower still names the leader that it had before.
    let current = if own.is_local { own } else { group.reports.leadership(group.group_id).borrow().clone() };
    current.leader.is_some() && group.last_applied().is_some_and(|applied| applied.leader_id.term >= current.term)
}
