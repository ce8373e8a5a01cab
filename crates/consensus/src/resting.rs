//! When a namespace's group rests: a thousand that have nothing to do are to cost no more than one.
//!
//! A leader whose log has stood still for a second, and whose followers have all of it, says so in its node's
//! [report](crate::reports). They stop their election timers for as long as that node answers and says so; a moment later it stops
//! its heartbeats. The first entry wakes it. A follower that lacks something calls for its leader, in its own report. (CockroachDB
//! calls this quiescence, and TiKV hibernation.)
//!
//! # To ensure correctness
//!
//! Only timers are stopped, on which Raft's safety does not rest. A leader's lease runs out while it rests, so it asks a majority
//! before it writes, reads or delivers again.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::group::Group;
use crate::reports::{Heard, lead_in};
use crate::types::{GroupId, NodeId};

/// How long a leader's log stands still before it says that it rests.
const IDLE: Duration = Duration::from_secs(1);

/// What a node is to report of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Said {
    /// It leads, and rests or is about to, with its log at this index.
    pub rests_at: Option<u64>,
    /// Its leader rests, and is needed.
    pub calls: bool,
}

/// What one group's resting has come to on this node.
#[derive(Debug, Default)]
pub struct Resting {
    /// Of a leader: where its log ends, and since when nothing has been in the way.
    quiet: Option<(u64, Instant)>,
    /// Of a follower that rests: since when its leader says that it does not.
    leader_awake: Option<Instant>,
    /// As it was left.
    was_resting: bool,
}

/// What is looked at.
#[derive(Debug, Clone, Default)]
struct Sight {
    group_id: GroupId,
    node_id: NodeId,
    term: u64,
    leader: Option<NodeId>,
    /// Where the log ends, if all of it is applied, and this node has a say.
    level_at: Option<u64>,
    /// Of a leader: the others, and how far each has the log.
    matched: Vec<(NodeId, u64)>,
    is_resting: bool,
    /// How long the other side is given to hear of a change.
    notice: Duration,
}

impl Resting {
    /// Lets the group rest or wakes it, by what the others report. To be called every heartbeat or so; while
    /// [`Resting::is_settled`], only when reports change. `is_needed`: it is to stay awake if it leads.
    pub fn look(&mut self, group: &Group, heard: &Heard, is_needed: bool) -> Said {
        let sight = Sight::of(group);
        let (rests, said) = self.judge(&sight, heard, is_needed, Instant::now());
        match (sight.is_resting, rests) {
            (false, true) => group.begin_rest(),
            (true, false) => group.rest.wake(),
            _ => {}
        }
        said
    }

    /// True if the group rests, and time alone changes nothing.
    pub fn is_settled(&self, group: &Group) -> bool {
        self.leader_awake.is_none() && group.rest.is_resting()
    }

    fn judge(&mut self, sight: &Sight, heard: &Heard, is_needed: bool, now: Instant) -> (bool, Said) {
        let (rests, said) = if sight.leader == Some(sight.node_id) {
            self.leader_awake = None;
            self.lead(sight, !is_needed && may_rest(sight, heard), now)
        } else {
            self.quiet = None;
            self.follow(sight, heard, now)
        };
        self.was_resting = rests;
        (rests, said)
    }

    fn lead(&mut self, sight: &Sight, may_rest: bool, now: Instant) -> (bool, Said) {
        let was_woken = self.was_resting && !sight.is_resting;
        let index = sight.level_at.filter(|_| may_rest && !was_woken);
        self.quiet = index.map(|index| self.quiet.filter(|(at, _)| *at == index).unwrap_or((index, now)));
        let quiet_for = |time: Duration| self.quiet.filter(|(_, since)| now - *since >= time).map(|(index, _)| index);
        (quiet_for(IDLE + sight.notice).is_some(), Said { rests_at: quiet_for(IDLE), calls: false })
    }

    fn follow(&mut self, sight: &Sight, heard: &Heard, now: Instant) -> (bool, Said) {
        let leads = heard.iter().filter_map(|(node_id, report)| Some((*node_id, lead_in(report, sight.group_id)?)));
        let latest = leads.max_by_key(|(node_id, lead)| (lead.term, *node_id));
        let awake_since = self.leader_awake.take().unwrap_or(now);
        let Some((leader, lead)) = latest else { return (false, Said::default()) };
        let is_followed = sight.leader == Some(leader) && sight.term == lead.term;
        if lead.rests_at.is_some() {
            let rests = is_followed && sight.level_at == lead.rests_at;
            return (rests, Said { rests_at: None, calls: !rests });
        }
        // Its timer ran out long ago: it would stand for election before the first heartbeat comes.
        let rests = is_followed && sight.is_resting && now - awake_since < sight.notice;
        self.leader_awake = rests.then_some(awake_since);
        (rests, Said::default())
    }
}

/// Whether a majority answers a leader, and none of those who answer lacks anything or knows of a later one.
fn may_rest(sight: &Sight, heard: &Heard) -> bool {
    let mut answering = 1;
    for (report, matched) in sight.matched.iter().filter_map(|(id, matched)| Some((heard.get(id)?, *matched))) {
        let is_later = lead_in(report, sight.group_id).is_some_and(|lead| lead.term >= sight.term);
        if is_later || Some(matched) != sight.level_at || report.calls.binary_search(&sight.group_id).is_ok() {
            return false;
        }
        answering += 1;
    }
    answering * 2 > sight.matched.len() + 1
}

impl Sight {
    fn of(group: &Group) -> Sight {
        let (term, leader) = {
            let leadership = group.leadership.borrow();
            (leadership.term, leadership.leader.as_ref().map(|(leader, _)| *leader))
        };
        let metrics = group.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied = metrics.last_applied.map(|applied| applied.index);
        let others = metrics.replication.iter().flatten().filter(|(node_id, _)| **node_id != group.node_id);
        Sight {
            group_id: group.group_id,
            node_id: group.node_id,
            term,
            leader,
            level_at: applied.filter(|_| applied == metrics.last_log_index && !group.gate.is_recovering()),
            matched: others.map(|(node_id, at)| (*node_id, at.map_or(0, |at| at.index))).collect(),
            is_resting: group.rest.is_resting(),
            notice: Duration::from_millis(group.raft.config().election_timeout_max),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::reports::{Lead, Report};

    const NOTICE: Duration = Duration::from_millis(500);

    fn sight(node_id: NodeId) -> Sight {
        let matched = if node_id == 1 { vec![(2, 9), (3, 9)] } else { Vec::new() };
        let (leader, level_at) = (Some(1), Some(9));
        Sight { group_id: 7, node_id, term: 4, leader, level_at, matched, is_resting: false, notice: NOTICE }
    }

    fn leading(node_id: NodeId, term: u64, rests_at: Option<u64>) -> Heard {
        let leads = vec![Lead { group_id: 7, term, rests_at, ..Lead::default() }];
        [(node_id, Arc::new(Report { leads, ..Report::default() }))].into()
    }

    fn answering(nodes: &[NodeId]) -> Heard {
        nodes.iter().map(|node_id| (*node_id, Arc::default())).collect()
    }

    /// Whether a leader rests for which things stay so.
    fn comes_to_rest(sight: &Sight, heard: &Heard) -> bool {
        let (mut resting, now) = (Resting::default(), Instant::now());
        resting.judge(sight, heard, false, now);
        resting.judge(sight, heard, false, now + IDLE * 10).0
    }

    #[test]
    fn a_leader_says_that_it_rests_before_it_does_and_begins_anew_when_it_is_woken() {
        let (mut resting, heard, now) = (Resting::default(), answering(&[2, 3]), Instant::now());
        let mut after = |time| resting.judge(&sight(1), &heard, false, now + time);
        let said = Said { rests_at: Some(9), calls: false };
        assert_eq!(after(Duration::ZERO), (false, Said::default()));
        assert_eq!(after(IDLE), (false, said));
        assert_eq!(after(IDLE + NOTICE), (true, said));
        assert_eq!(after(IDLE * 2), (false, Said::default()), "it is seen awake");
    }

    #[test]
    fn a_leader_rests_without_a_minority_and_not_while_anybody_needs_it() {
        assert!(comes_to_rest(&Sight { matched: vec![(2, 9), (3, 0)], ..sight(1) }, &answering(&[2])));
        assert!(comes_to_rest(&Sight { matched: Vec::new(), ..sight(1) }, &Heard::new()));
        assert!(!comes_to_rest(&sight(1), &answering(&[4, 5])), "it may have been replaced");
        assert!(!comes_to_rest(&Sight { matched: vec![(2, 9), (3, 8)], ..sight(1) }, &answering(&[2, 3])));
        assert!(!comes_to_rest(&sight(1), &leading(2, 5, None)));
        assert!(!comes_to_rest(&sight(1), &[(2, Arc::new(Report { calls: vec![7], ..Report::default() }))].into()));
    }

    #[test]
    fn a_follower_rests_with_its_leader_or_calls_for_it() {
        let judged = |sight: Sight, heard: Heard| {
            let (rests, said) = Resting::default().judge(&sight, &heard, false, Instant::now());
            (rests, said.calls)
        };
        assert_eq!(judged(sight(2), leading(1, 4, Some(9))), (true, false));
        assert_eq!(judged(sight(2), leading(1, 4, Some(10))), (false, true));
        assert_eq!(judged(sight(2), leading(3, 5, Some(9))), (false, true));
        assert_eq!(judged(Sight { level_at: None, ..sight(2) }, leading(1, 4, Some(9))), (false, true));
        assert_eq!(
            judged(Sight { is_resting: true, ..sight(2) }, answering(&[3])),
            (false, false),
            "its node is silent"
        );
    }

    #[test]
    fn a_follower_gives_a_leader_that_wakes_time_for_a_heartbeat() {
        let (mut resting, now) = (Resting::default(), Instant::now());
        let (sight, heard) = (Sight { is_resting: true, ..sight(2) }, leading(1, 4, None));
        assert!(resting.judge(&sight, &heard, false, now).0);
        assert!(!resting.judge(&sight, &heard, false, now + NOTICE).0);
    }
}
