//! What nodes report to each other of the namespaces' groups: which ones each leads, and which of those rest.
//!
//! By that a node without a replica finds a group's leader, and one answer between two nodes stands for the heartbeats of all
//! their groups. Nothing that is safe rests on it: a report that is late or wrong costs a hop, or an election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use dwell_proto::peer::{Lead, Report};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::leadership::Leadership;
use crate::types::{GroupId, NodeAddress, NodeId};

/// The latest reports of the other nodes, of those that answer.
pub type Heard = BTreeMap<NodeId, Arc<Report>>;

/// This node's report, and those of the others; cheap to clone.
#[derive(Clone)]
pub struct Reports(Arc<Inner>);

struct Inner {
    /// With a number that changes when it does.
    own: watch::Sender<(u64, Arc<Report>)>,
    heard: watch::Sender<Heard>,
    answered: Mutex<BTreeMap<NodeId, Instant>>,
    leaders: Mutex<BTreeMap<GroupId, watch::Sender<Leadership>>>,
}

/// What a report says of a group that its node leads.
pub fn lead_in(report: &Report, group_id: GroupId) -> Option<&Lead> {
    let place = report.leads.binary_search_by_key(&group_id, |lead| lead.group_id).ok()?;
    report.leads.get(place)
}

impl Reports {
    /// Nothing is reported yet. `drawn` tells this process's reports from those of the one before.
    pub fn new(drawn: u64) -> Reports {
        let own = watch::Sender::new((drawn, Arc::default()));
        Reports(Arc::new(Inner {
            own,
            heard: Default::default(),
            answered: Mutex::default(),
            leaders: Mutex::default(),
        }))
    }

    /// Says this from now on. Its leads are in the order of their groups.
    pub fn publish(&self, report: Report) {
        self.0.own.send_if_modified(|(version, own)| {
            let is_new = **own != report;
            if is_new {
                (*version, *own) = (version.wrapping_add(1), Arc::new(report));
            }
            is_new
        });
    }

    /// What this node says.
    pub fn own(&self) -> Arc<Report> {
        self.0.own.borrow().1.clone()
    }

    /// The same with its version, once that is not `known`; none if it still is after `patience`.
    pub(crate) async fn own_unless(&self, known: Option<u64>, patience: Duration) -> Option<(u64, Arc<Report>)> {
        let mut own = self.0.own.subscribe();
        let changed = tokio::time::timeout(patience, own.wait_for(|(version, _)| Some(*version) != known)).await;
        Some(changed.ok()?.ok()?.clone())
    }

    /// What the others say.
    pub fn heard(&self) -> watch::Receiver<Heard> {
        self.0.heard.subscribe()
    }

    /// How long ago a node has answered last; none if it has not yet.
    pub fn silence_of(&self, node_id: NodeId) -> Option<Duration> {
        self.0.answered.lock().get(&node_id).map(Instant::elapsed)
    }

    /// Who of the others leads a group, by what they say.
    pub fn leadership(&self, group_id: GroupId) -> watch::Receiver<Leadership> {
        self.0.leaders.lock().entry(group_id).or_default().subscribe()
    }

    /// Forgets the leaders of the other groups. What was begun in their tenures ends.
    pub fn retain(&self, is_kept: impl Fn(GroupId) -> bool) {
        self.0.leaders.lock().retain(|group_id, _| is_kept(*group_id));
    }

    /// A node has answered: with this, or that it has nothing new to say.
    pub(crate) fn record(&self, node_id: NodeId, address: &NodeAddress, report: Option<Report>) {
        self.0.answered.lock().insert(node_id, Instant::now());
        let Some(report) = report else { return };
        self.unname(node_id, &report);
        let mut leaders = self.0.leaders.lock();
        for lead in &report.leads {
            leaders.entry(lead.group_id).or_default().send_if_modified(|known| {
                let is_news = match &known.leader {
                    // openraft lets the higher id win within a term.
                    Some((leader_id, _)) => (lead.term, node_id) > (known.term, *leader_id),
                    None => lead.term >= known.term,
                };
                if is_news {
                    *known = Leadership {
                        term: lead.term,
                        leader: Some((node_id, address.clone())),
                        ..Leadership::default()
                    };
                }
                is_news
            });
        }
        drop(leaders);
        self.0.heard.send_modify(|heard| drop(heard.insert(node_id, Arc::new(report))));
    }

    /// A node does not answer.
    pub(crate) fn forget(&self, node_id: NodeId) {
        self.unname(node_id, &Report::default());
        self.0.heard.send_if_modified(|heard| heard.remove(&node_id).is_some());
    }

    /// A node is not the leader of what it does not report any more.
    fn unname(&self, node_id: NodeId, now: &Report) {
        let Some(before) = self.0.heard.borrow().get(&node_id).cloned() else { return };
        let leaders = self.0.leaders.lock();
        let ended = before.leads.iter().filter(|lead| lead_in(now, lead.group_id).is_none());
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
    async fn the_latest_term_names_the_leader_until_its_node_says_otherwise_or_nothing() {
        let (reports, address) = (Reports::new(1), NodeAddress { peer: "a:1".into(), client: "a:2".into() });
        let leadership = reports.leadership(7);
        let leader = || leadership.borrow().leader.as_ref().map(|(node_id, _)| *node_id);
        reports.record(2, &address, leading(7, 4));
        reports.record(3, &address, leading(7, 3));
        assert_eq!(leader(), Some(2), "who was deposed and does not know it is not believed");
        reports.forget(3);
        assert_eq!(leader(), Some(2));
        reports.record(2, &address, leading(8, 1));
        assert_eq!(leader(), None);
        reports.record(3, &address, leading(7, 5));
        assert_eq!(leader(), Some(3));
        reports.forget(3);
        assert_eq!(leader(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn who_knows_the_report_is_told_nothing_until_it_changes() {
        let (reports, patience) = (Reports::new(1), Duration::from_secs(1));
        let (version, _) = reports.own_unless(None, patience).await.unwrap();
        reports.publish(Report::default());
        assert!(reports.own_unless(Some(version), patience).await.is_none());
        reports.publish(leading(7, 1).unwrap());
        assert_eq!(reports.own_unless(Some(version), patience).await.unwrap().1.leads.len(), 1);
    }
}
