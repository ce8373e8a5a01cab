//! When a namespace's group needs its timers: a thousand groups are to cost no more heartbeats than one.
//!
//! A node's [report](crate::reports) names the groups that it leads, and stands for the heartbeats of all of them. A follower has no
//! election timer for as long as its leader's node answers and says so, and a leader sends no heartbeats while the nodes of a majority
//! answer. A follower that lacks something calls for one, in its own report. (CockroachDB's leader leases, on the liveness of stores, are
//! of this kind.)
//!
//! The timers of the others run, but of no more than [`RUNNING_MAX`] at a time. Else a node that is slow for a moment has all groups
//! hold elections at once, which makes all nodes slow, for ever.
//!
//! # To ensure correctness
//!
//! Only timers are stopped, on which Raft's safety does not rest. A leader's lease runs out when it has had no entries to send; then it
//! asks a majority before it writes, reads or delivers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::group::Group;
use crate::reports::{Heard, lead_in};
use crate::rest::Timers;
use crate::types::{GroupId, NodeId};

/// Groups of a node whose timers run for want of a leader, or of a majority.
pub const RUNNING_MAX: usize = 100;
/// A group rests whose log has stood still for so long.
const IDLE: Duration = Duration::from_secs(1);
/// Between two heartbeats that are called for.
const CALL_INTERVAL: Duration = Duration::from_millis(300);

/// What came of a look at a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Said {
    /// It leads, and rests with its log at this index.
    pub rests_at: Option<u64>,
    /// It follows, and wants a heartbeat.
    pub calls: bool,
    /// Nobody vouches for it: it is to have a [turn](Turns).
    pub wants_timers: bool,
}

/// What is remembered of one group on this node.
#[derive(Debug, Default)]
pub struct Resting {
    /// Where its log ends, and since when.
    still: Option<(u64, Instant)>,
    has_given_memory: bool,
    answered_call: Option<Instant>,
    rests: bool,
}

/// What is looked at.
#[derive(Debug, Clone)]
struct Sight {
    group_id: GroupId,
    node_id: NodeId,
    term: u64,
    leader: Option<NodeId>,
    /// Where the log ends, if all of it is applied.
    level_at: Option<u64>,
    voters: Vec<NodeId>,
}

impl Resting {
    /// Stops the group's timers if the reports vouch for it. To be called every heartbeat or so; while it
    /// [rests](Resting::rests_still), only when they change.
    pub fn look(&mut self, group: &Group, heard: &Heard) -> Said {
        let (sight, now) = (Sight::of(group), Instant::now());
        let still = sight.level_at.map(|index| self.still.filter(|(at, _)| *at == index).unwrap_or((index, now)));
        self.still = still;
        let rests_at = still.filter(|(_, since)| now - *since >= IDLE).map(|(index, _)| index);
        let leads = sight.leader == Some(sight.node_id);
        let mut said = if leads { sight.as_leader(heard, rests_at) } else { sight.as_follower(heard) };
        let is_called = leads && heard.values().any(|report| report.calls.binary_search(&sight.group_id).is_ok());
        if is_called && self.answered_call.is_none_or(|at| now - at >= CALL_INTERVAL) {
            self.answered_call = Some(now);
            let raft = group.raft.clone();
            group.spawn(async move { drop(raft.trigger().heartbeat().await) });
        }
        let is_needed = leads && group.rest.is_needed();
        // Who is needed has its timers without a turn.
        said.wants_timers &= !is_needed;
        if !said.wants_timers {
            group.rest.set(if is_needed { Timers::Running } else { Timers::Vouched });
        }
        if rests_at.is_some() && !self.has_given_memory {
            group.give_memory();
        }
        self.has_given_memory = rests_at.is_some();
        self.rests = rests_at.is_some() && !(said.wants_timers || said.calls || is_called || is_needed);
        said
    }

    /// True if time alone changes nothing for the group, and nothing has happened to it.
    pub fn rests_still(&mut self, group: &Group) -> bool {
        self.rests &= !group.rest.take_stirred() && group.rest.timers() == Timers::Vouched;
        self.rests
    }
}

impl Sight {
    fn of(group: &Group) -> Sight {
        let (term, leader) = {
            let leadership = group.leadership.borrow();
            (leadership.term, leadership.leader.as_ref().map(|(leader, _)| *leader))
        };
        let metrics = group.raft.metrics();
        let metrics = metrics.borrow_watched();
        let level_at =
            metrics.last_applied.map(|applied| applied.index).filter(|at| Some(*at) == metrics.last_log_index);
        let voters = metrics.membership_config.voter_ids().collect();
        Sight { group_id: group.group_id, node_id: group.node_id, term, leader, level_at, voters }
    }

    /// It needs heartbeats to find out that it is cut off, or was replaced.
    fn as_leader(&self, heard: &Heard, rests_at: Option<u64>) -> Said {
        let answering = self.voters.iter().filter(|voter| **voter == self.node_id || heard.contains_key(voter));
        let mut rivals =
            heard.iter().filter_map(|(node_id, report)| Some((lead_in(report, self.group_id)?.term, *node_id)));
        let wants_timers =
            answering.count() * 2 <= self.voters.len() || rivals.any(|rival| rival > (self.term, self.node_id));
        Said { rests_at, calls: false, wants_timers }
    }

    fn as_follower(&self, heard: &Heard) -> Said {
        let leads = heard.iter().filter_map(|(node_id, report)| Some((*node_id, lead_in(report, self.group_id)?)));
        let Some((leader, lead)) = leads.max_by_key(|(node_id, lead)| (lead.term, *node_id)) else {
            return Said { wants_timers: true, ..Said::default() };
        };
        let is_followed = self.leader == Some(leader) && self.term == lead.term;
        let calls = !is_followed || lead.rests_at.is_some_and(|index| Some(index) != self.level_at);
        Said { rests_at: None, calls, wants_timers: lead.term < self.term }
    }
}

/// Whose timers run, of the groups that want them. One that cannot be helped makes way for those that wait.
#[derive(Debug, Default)]
pub struct Turns {
    running: BTreeMap<GroupId, Instant>,
    waiting: VecDeque<GroupId>,
}

impl Turns {
    /// Takes which groups want their timers now. A turn lasts for `time`, and on while nobody waits.
    pub fn share(&mut self, wanting: &BTreeSet<GroupId>, time: Duration) {
        let now = Instant::now();
        self.running.retain(|group_id, _| wanting.contains(group_id));
        self.waiting.retain(|group_id| wanting.contains(group_id));
        let known: BTreeSet<GroupId> = self.running.keys().chain(&self.waiting).copied().collect();
        self.waiting.extend(wanting.difference(&known));
        let over = self.running.iter().filter(|(_, since)| now - **since >= time).map(|(group_id, _)| *group_id);
        for group_id in over.take(wanting.len().saturating_sub(RUNNING_MAX)).collect::<Vec<_>>() {
            self.running.remove(&group_id);
            self.waiting.push_back(group_id);
        }
        while self.running.len() < RUNNING_MAX
            && let Some(group_id) = self.waiting.pop_front()
        {
            self.running.insert(group_id, now);
        }
    }

    /// How the timers of one of those are to be.
    pub fn of(&self, group_id: GroupId) -> Timers {
        if self.running.contains_key(&group_id) { Timers::Running } else { Timers::Waiting }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::reports::{Lead, Report};

    fn sight(node_id: NodeId) -> Sight {
        let voters = vec![1, 2, 3];
        Sight { group_id: 7, node_id, term: 4, leader: Some(1), level_at: Some(9), voters }
    }

    fn leading(node_id: NodeId, term: u64, rests_at: Option<u64>) -> Heard {
        let leads = vec![Lead { group_id: 7, term, rests_at, ..Lead::default() }];
        [(node_id, Arc::new(Report { leads, ..Report::default() }))].into()
    }

    fn answering(nodes: &[NodeId]) -> Heard {
        nodes.iter().map(|node_id| (*node_id, Arc::default())).collect()
    }

    #[test]
    fn a_leader_needs_heartbeats_only_when_it_may_have_been_replaced() {
        let wants_timers = |sight: Sight, heard: Heard| sight.as_leader(&heard, None).wants_timers;
        assert!(!wants_timers(sight(1), answering(&[2])));
        assert!(!wants_timers(Sight { voters: vec![1], ..sight(1) }, Heard::new()));
        assert!(!wants_timers(sight(1), leading(2, 3, None)));
        assert!(wants_timers(sight(1), answering(&[4, 5])));
        assert!(wants_timers(sight(1), leading(2, 5, None)));
    }

    #[test]
    fn a_follower_waits_for_a_leader_that_is_reported_and_calls_if_it_lacks_something() {
        let said = |heard: Heard| {
            let said = sight(2).as_follower(&heard);
            (said.wants_timers, said.calls)
        };
        assert_eq!(said(leading(1, 4, Some(9))), (false, false));
        assert_eq!(said(leading(1, 4, None)), (false, false));
        assert_eq!(said(leading(1, 4, Some(10))), (false, true));
        assert_eq!(said(leading(3, 5, None)), (false, true));
        assert_eq!(said(leading(3, 3, None)), (true, true), "that one does not know that it was replaced");
        assert_eq!(said(answering(&[3])), (true, false), "its node is silent");
    }

    #[tokio::test(start_paused = true)]
    async fn of_many_groups_that_cannot_be_helped_some_run_at_a_time_and_each_in_turn() {
        let (mut turns, time) = (Turns::default(), Duration::from_secs(2));
        let (wanting, mut have_run): (BTreeSet<GroupId>, _) = ((0..250).collect(), BTreeSet::new());
        for _ in 0..3 {
            turns.share(&wanting, time);
            let running: Vec<_> = wanting.iter().copied().filter(|id| turns.of(*id) == Timers::Running).collect();
            assert_eq!(running.len(), RUNNING_MAX);
            have_run.extend(running);
            tokio::time::advance(time).await;
        }
        assert_eq!(have_run, wanting);
    }
}
