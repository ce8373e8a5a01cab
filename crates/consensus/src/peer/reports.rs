//! Status reports. Each node reports which namespace groups it leads, which of those groups are hibernated, and
//! which nodes it is connected to.
//!
//! Reports let a node find the leader of a group even if it has no replica of that group. A single report also replaces
//! the heartbeats of all groups that two nodes share. Safety does not depend on reports: a late or incorrect report
//! causes at most an extra network hop or an election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::raft::leadership::Leadership;
use crate::types::{GroupId, NodeAddress, NodeId};
pub use dwell_proto::peer::{Lead, Problems, ReplicaFault, Report};

/// The latest report from each reachable peer.
pub type PeerReports = BTreeMap<NodeId, Arc<Report>>;

/// The reports of this node and its peers. Cheap to clone.
#[derive(Clone)]
pub struct Reports(Arc<Inner>);

struct Inner {
    node_id: NodeId,
    /// This node's report and its version number. The version changes whenever the report changes.
    own: watch::Sender<(u64, Arc<Report>)>,
    heard: watch::Sender<PeerReports>,
    answered: Mutex<BTreeMap<NodeId, Instant>>,
    /// The peers that respond on an established connection, but accept no new one.
    refusing: Mutex<BTreeSet<NodeId>>,
    /// The peers whose last response said that this node was removed from the cluster.
    removed_by: watch::Sender<BTreeSet<NodeId>>,
    /// The members' peer addresses, according to each peer whose membership is newer than this node's.
    newer_members: Mutex<BTreeMap<NodeId, Vec<String>>>,
    leaders: Mutex<BTreeMap<GroupId, watch::Sender<Leadership>>>,
}

/// Returns the report's entry for a group, if the reporting node leads that group.
pub fn find_lead(report: &Report, group_id: GroupId) -> Option<&Lead> {
    let place = report.leads.binary_search_by_key(&group_id, |lead| lead.group_id).ok()?;
    report.leads.get(place)
}

impl Reports {
    /// Creates an empty set of reports for the local node `node_id`. `drawn` is the initial version number. It must be
    /// random, so that peers do not confuse reports from before and after a restart.
    pub fn new(node_id: NodeId, drawn: u64) -> Reports {
        let own = watch::Sender::new((drawn, Arc::default()));
        Reports(Arc::new(Inner {
            node_id,
            own,
            heard: Default::default(),
            answered: Mutex::default(),
            refusing: Mutex::default(),
            removed_by: Default::default(),
            newer_members: Mutex::default(),
            leaders: Mutex::default(),
        }))
    }

    /// Replaces this node's report, except for its connections and problems. `report.leads` must be sorted by group ID.
    pub fn publish(&self, report: Report) {
        self.replace_own(|own| Report {
            reachable: own.reachable.clone(),
            connected: own.connected.clone(),
            problems: own.problems.clone(),
            ..report
        });
    }

    /// Replaces the problems in this node's report.
    pub fn publish_problems(&self, problems: Problems) {
        self.replace_own(|own| Report { problems: Some(problems), ..own.clone() });
    }

    fn replace_own(&self, next: impl FnOnce(&Report) -> Report) {
        self.0.own.send_if_modified(|(version, own)| {
            let report = next(own);
            let is_new = **own != report;
            if is_new {
                *version = version.wrapping_add(1);
                *own = Arc::new(report);
            }
            is_new
        });
    }

    /// Returns this node's report.
    pub fn own(&self) -> Arc<Report> {
        self.0.own.borrow().1.clone()
    }

    /// Waits until the version of this node's report differs from `known`, then returns the version and the
    /// report. Returns `None` on timeout.
    pub(crate) async fn wait_for_change(&self, known: Option<u64>, max_wait: Duration) -> Option<(u64, Arc<Report>)> {
        let mut own = self.0.own.subscribe();
        let changed = tokio::time::timeout(max_wait, own.wait_for(|(version, _)| Some(*version) != known)).await;
        Some(changed.ok()?.ok()?.clone())
    }

    /// Subscribes to changes in the peers' reports.
    pub fn subscribe(&self) -> watch::Receiver<PeerReports> {
        self.0.heard.subscribe()
    }

    /// Returns the time since a node last responded, or `None` if it never has.
    pub fn since_last_contact(&self, node_id: NodeId) -> Option<Duration> {
        self.0.answered.lock().get(&node_id).map(Instant::elapsed)
    }

    /// Subscribes to leader changes in a Raft group, as reported by peers.
    pub fn leadership(&self, group_id: GroupId) -> watch::Receiver<Leadership> {
        self.0.leaders.lock().entry(group_id).or_default().subscribe()
    }

    /// Stops tracking the leaders of groups for which `is_kept` returns `false`. Operations that depend on those
    /// leaders are aborted.
    pub fn retain(&self, is_kept: impl Fn(GroupId) -> bool) {
        self.0.leaders.lock().retain(|group_id, _| is_kept(*group_id));
    }

    /// Records a node's response. `report` is `None` if the node's report is unchanged.
    pub(crate) fn record(&self, node_id: NodeId, address: &NodeAddress, report: Option<Report>) {
        self.0.answered.lock().insert(node_id, Instant::now());
        let Some(report) = report else { return };
        self.clear_leaders(node_id, &report);
        let mut leaders = self.0.leaders.lock();
        for lead in &report.leads {
            leaders.entry(lead.group_id).or_default().send_if_modified(|known| {
                let is_newer = match &known.leader {
                    // If two nodes claim leadership in the same term, openraft treats the one with the higher ID as the
                    // newer leader.
                    Some((leader_id, _)) => (lead.term, node_id) > (known.term, *leader_id),
                    None => lead.term >= known.term,
                };
                if is_newer {
                    *known = Leadership { term: lead.term, leader: Some((node_id, address.clone())), is_local: false };
                }
                is_newer
            });
        }
        drop(leaders);
        self.0.heard.send_modify(|heard| drop(heard.insert(node_id, Arc::new(report))));
        self.update_connections(|_| {});
    }

    /// Records whether a node says that this node was removed from the cluster.
    pub(crate) fn record_removal(&self, node_id: NodeId, is_removed: bool) {
        self.0.removed_by.send_if_modified(|by| if is_removed { by.insert(node_id) } else { by.remove(&node_id) });
    }

    /// Subscribes to the peers that say that this node was removed from the cluster.
    pub(crate) fn removed_by(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.0.removed_by.subscribe()
    }

    /// Records the peer addresses in a node's membership. They are empty unless it is newer than this node's.
    pub(crate) fn record_newer_members(&self, node_id: NodeId, addresses: Vec<String>) {
        let mut newer = self.0.newer_members.lock();
        if addresses.is_empty() {
            newer.remove(&node_id);
        } else {
            newer.insert(node_id, addresses);
        }
    }

    /// Returns the peer addresses in the memberships that other members have, and this node has yet to receive.
    pub fn newer_members(&self) -> Vec<String> {
        self.0.newer_members.lock().values().flatten().cloned().collect()
    }

    /// Records whether a responsive node accepts new connections.
    pub(crate) fn record_probe(&self, node_id: NodeId, accepts: bool) {
        self.update_connections(|refusing| {
            if accepts {
                refusing.remove(&node_id)
            } else {
                refusing.insert(node_id)
            };
        });
    }

    /// Applies `change` to the nodes that accept no connections, and recomputes the connections in this node's report.
    fn update_connections(&self, change: impl FnOnce(&mut BTreeSet<NodeId>)) {
        // Holding the lock keeps an older result from overwriting a newer one.
        let mut refusing = self.0.refusing.lock();
        change(&mut refusing);
        let mut heard = self.0.heard.borrow().clone();
        refusing.retain(|node_id| heard.remove(node_id).is_some());
        let reachable = heard.keys().copied().collect();
        heard.retain(|_, report| report.reachable.contains(&self.0.node_id));
        let connected = heard.into_keys().collect();
        self.replace_own(|own| Report { reachable, connected, ..own.clone() });
    }

    /// Returns whether a peer is connected to a node that this node is not connected to.
    pub fn lacks_connections(&self) -> bool {
        let own = self.own();
        let is_lacking = |node_id: &NodeId| *node_id != self.0.node_id && !own.connected.contains(node_id);
        self.0.heard.borrow().values().any(|report| report.connected.iter().any(is_lacking))
    }

    /// Returns the number of `voters` that would serve a group if `leader` led it: the leader, and those that can call
    /// it and be called by it. Returns 0 if this node cannot call `leader`.
    pub fn coverage(&self, leader: NodeId, voters: &[NodeId]) -> usize {
        let report =
            if leader == self.0.node_id { Some(self.own()) } else { self.0.heard.borrow().get(&leader).cloned() };
        report.map_or(0, |report| voters.iter().filter(|id| **id == leader || report.connected.contains(id)).count())
    }

    /// Discards the report of an unresponsive node.
    pub(crate) fn forget(&self, node_id: NodeId) {
        self.clear_leaders(node_id, &Report::default());
        self.0.heard.send_if_modified(|heard| heard.remove(&node_id).is_some());
        self.update_connections(|_| {});
    }

    /// Marks a group's leader as unknown if it was `node_id` and that node's report no longer lists the group.
    fn clear_leaders(&self, node_id: NodeId, now: &Report) {
        let Some(before) = self.0.heard.borrow().get(&node_id).cloned() else { return };
        let leaders = self.0.leaders.lock();
        let ended = before.leads.iter().filter(|lead| find_lead(now, lead.group_id).is_none());
        for leader in ended.filter_map(|lead| leaders.get(&lead.group_id)) {
            leader.send_if_modified(|known| known.leader.take_if(|(leader_id, _)| *leader_id == node_id).is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leading(group_id: GroupId, term: u64) -> Option<Report> {
        Some(Report { leads: vec![Lead { group_id, term, ..Lead::default() }], ..Report::default() })
    }

    #[tokio::test]
    async fn the_latest_reported_term_determines_the_leader() {
        let reports = Reports::new(1, 1);
        let address = NodeAddress { peer: "a:1".into(), client: "a:2".into() };
        let leadership = reports.leadership(7);
        let leader = || leadership.borrow().leader.as_ref().map(|(node_id, _)| *node_id);
        reports.record(2, &address, leading(7, 4));
        reports.record(3, &address, leading(7, 3));
        assert_eq!(leader(), Some(2), "a deposed leader's stale report should be ignored");
        reports.forget(3);
        assert_eq!(leader(), Some(2));
        reports.record(2, &address, leading(8, 1));
        assert_eq!(leader(), None);
        reports.record(3, &address, leading(7, 5));
        assert_eq!(leader(), Some(3));
        reports.forget(3);
        assert_eq!(leader(), None);
    }

    #[test]
    fn a_leader_covers_the_voters_that_it_is_connected_to_in_both_directions() {
        let reports = Reports::new(1, 1);
        let address = NodeAddress { peer: "a:1".into(), client: "a:2".into() };
        let hear = |node_id, peers: &[NodeId]| {
            let report = Report { reachable: peers.into(), connected: peers.into(), ..Report::default() };
            reports.record(node_id, &address, Some(report));
        };
        hear(2, &[1, 3]);
        hear(3, &[1, 2]);
        let coverage =
            || (reports.lacks_connections(), [1, 2, 4].map(|leader| reports.coverage(leader, &[1, 2, 3, 4])));
        assert_eq!(coverage(), (false, [3, 3, 0]));
        reports.record_probe(3, false);
        assert_eq!(coverage(), (true, [2, 3, 0]), "node 3 accepts no connections from node 1");
        reports.record_probe(3, true);
        hear(2, &[3]);
        hear(3, &[2]);
        assert_eq!(coverage(), (true, [1, 2, 0]), "no node can call node 1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_poll_waits_for_a_change() {
        let reports = Reports::new(1, 1);
        let max_wait = Duration::from_secs(1);
        let (version, _) = reports.wait_for_change(None, max_wait).await.unwrap();
        reports.publish(Report::default());
        assert!(reports.wait_for_change(Some(version), max_wait).await.is_none());
        reports.publish(leading(7, 1).unwrap());
        assert_eq!(reports.wait_for_change(Some(version), max_wait).await.unwrap().1.leads.len(), 1);
    }
}
