//! Hibernation: suspends the Raft timers of namespace groups, so that heartbeat traffic does not grow with the number
//! of groups.
//!
//! Each node publishes a [report](crate::peer::reports) that lists the groups it leads. This report replaces the
//! heartbeats of all those groups. A follower suspends its election timer as long as the leader's node responds and
//! lists the group. A leader sends no heartbeats as long as a majority of its group's nodes respond. A lagging follower
//! requests a heartbeat in its own report. CockroachDB's leader leases, which are based on store liveness, work
//! similarly.
//!
//! Groups that do not meet these conditions need their timers, but at most [`RUNNING_MAX`] groups run them at a time.
//! Otherwise a brief slowdown of one node would trigger simultaneous elections in all groups, which would overload
//! every node indefinitely.
//!
//! # Correctness
//!
//! Hibernation stops only timers, and Raft's safety does not depend on them. Without heartbeats, an idle leader's lease
//! expires, so the leader must confirm its leadership with a majority before it writes, reads or delivers messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dwell_storage::state::StateReader;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::peer::reports::{PeerReports, find_lead};
use crate::raft::handle::Raft;
use crate::raft::leadership::Leadership;
use crate::raft::log_store::LogStore;
use crate::raft::timers::{RaftTimers, TimerMode};
use crate::runtime::blocking;
use crate::runtime::tasks::TaskScope;
use crate::types::{GroupId, NodeId};

/// The per-node limit on groups that are running their Raft timers because they have lost their leader or quorum.
pub const RUNNING_MAX: usize = 100;
/// How long a group must go without new log entries before it hibernates.
const IDLE: Duration = Duration::from_secs(1);
/// The minimum interval between heartbeats sent at a follower's request.
const HEARTBEAT_REQUEST_INTERVAL: Duration = Duration::from_millis(300);

/// The result of [`Hibernation::update`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HibernationStatus {
    /// The last log index, if this replica is the leader and is idle.
    pub idle_at_index: Option<u64>,
    /// Whether this replica is a follower that is requesting a heartbeat from its leader.
    pub calls: bool,
    /// Whether the group needs to run its Raft timers. The timers are needed unless status reports from peers confirm
    /// that the group has a working leader. See [`TimerSlots`].
    pub wants_timers: bool,
}

/// The state kept between calls to [`Hibernation::update`].
#[derive(Debug, Default)]
struct State {
    /// The index of the last log entry and the time at which that index was first observed. `None` if some entries have
    /// not been applied yet.
    idle: Option<(u64, Instant)>,
    has_released_memory: bool,
    last_heartbeat: Option<Instant>,
    is_hibernated: bool,
}

/// The Raft state that [`Hibernation::update`] uses to decide whether a replica can hibernate.
#[derive(Debug, Clone)]
struct Observation {
    group_id: GroupId,
    node_id: NodeId,
    term: u64,
    leader: Option<NodeId>,
    /// The last log index, if the whole log has been applied.
    applied_at: Option<u64>,
    voters: Vec<NodeId>,
}

/// The component that stops an idle replica's timers and releases its caches.
pub struct Hibernation {
    group_id: GroupId,
    raft: Raft,
    leadership: watch::Receiver<Leadership>,
    timers: RaftTimers,
    log: LogStore,
    reader: StateReader,
    tasks: TaskScope,
    state: parking_lot::Mutex<State>,
}

impl Hibernation {
    pub(crate) fn new(
        group_id: GroupId,
        raft: Raft,
        leadership: watch::Receiver<Leadership>,
        timers: RaftTimers,
        log: LogStore,
        reader: StateReader,
        tasks: TaskScope,
    ) -> Self {
        Self { state: Default::default(), group_id, raft, leadership, timers, log, reader, tasks }
    }

    /// Returns the handle that starts and stops the replica's Raft timers.
    pub fn timers(&self) -> &RaftTimers {
        &self.timers
    }

    /// Suspends the group's Raft timers if the peers' reports confirm that the group has a working leader.
    ///
    /// Call this about once per heartbeat interval. While the replica [is hibernated](Self::is_hibernated), a call is
    /// needed only when the reports change.
    pub fn update(&self, reports: &PeerReports) -> HibernationStatus {
        let mut state = self.state.lock();
        let observed = self.observe();
        let now = Instant::now();
        let idle = observed.applied_at.map(|index| state.idle.filter(|(at, _)| *at == index).unwrap_or((index, now)));
        state.idle = idle;
        let idle_at_index = idle.filter(|(_, since)| now - *since >= IDLE).map(|(index, _)| index);
        let leads = observed.leader == Some(observed.node_id);
        let mut status = if leads { observed.as_leader(reports, idle_at_index) } else { observed.as_follower(reports) };
        let is_requested =
            leads && reports.values().any(|report| report.calls.binary_search(&observed.group_id).is_ok());
        if is_requested && state.last_heartbeat.is_none_or(|at| now - at >= HEARTBEAT_REQUEST_INTERVAL) {
            state.last_heartbeat = Some(now);
            let raft = self.raft.clone();
            self.tasks.spawn(async move { drop(raft.trigger().heartbeat().await) });
        }
        let needs_heartbeats = leads && self.timers.needs_heartbeats();
        // Explicitly requested heartbeats are exempt from the limit on how many groups may run their timers.
        status.wants_timers &= !needs_heartbeats;
        if !status.wants_timers {
            self.timers.set(if needs_heartbeats { TimerMode::Running } else { TimerMode::Suspended });
        }
        if idle_at_index.is_some() && !state.has_released_memory {
            self.release_memory();
        }
        state.has_released_memory = idle_at_index.is_some();
        state.is_hibernated =
            idle_at_index.is_some() && !(status.wants_timers || status.calls || is_requested || needs_heartbeats);
        status
    }

    /// Returns whether the replica is idle and unchanged since the last update.
    pub fn is_hibernated(&self) -> bool {
        let mut state = self.state.lock();
        state.is_hibernated &= !self.timers.take_changed() && self.timers.mode() == TimerMode::Suspended;
        state.is_hibernated
    }

    fn observe(&self) -> Observation {
        let (term, leader) = {
            let leadership = self.leadership.borrow();
            (leadership.term, leadership.leader.as_ref().map(|(leader, _)| *leader))
        };
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let applied_at =
            metrics.last_applied.map(|applied| applied.index).filter(|at| Some(*at) == metrics.last_log_index);
        let voters = metrics.membership_config.voter_ids().collect();
        Observation { group_id: self.group_id, node_id: metrics.id, term, leader, applied_at, voters }
    }

    /// Frees the memory that this replica uses in the log entry cache and in RocksDB memtables.
    fn release_memory(&self) {
        self.log.release_cache();
        let reader = self.reader.clone();
        self.tasks.spawn(async move { drop(blocking::offload(move || reader.release_memory()).await) });
    }
}

impl Observation {
    /// Returns this replica's hibernation status when it is the leader. If it may have been partitioned or deposed, it
    /// must keep its timers running, because it relies on heartbeats to detect either condition.
    fn as_leader(&self, reports: &PeerReports, idle_at_index: Option<u64>) -> HibernationStatus {
        let answering = self.voters.iter().filter(|voter| **voter == self.node_id || reports.contains_key(voter));
        let mut rivals =
            reports.iter().filter_map(|(node_id, report)| Some((find_lead(report, self.group_id)?.term, *node_id)));
        let wants_timers =
            answering.count() * 2 <= self.voters.len() || rivals.any(|rival| rival > (self.term, self.node_id));
        HibernationStatus { idle_at_index, calls: false, wants_timers }
    }

    fn as_follower(&self, reports: &PeerReports) -> HibernationStatus {
        let leads = reports.iter().filter_map(|(node_id, report)| Some((*node_id, find_lead(report, self.group_id)?)));
        let Some((leader, lead)) = leads.max_by_key(|(node_id, lead)| (lead.term, *node_id)) else {
            return HibernationStatus { wants_timers: true, ..HibernationStatus::default() };
        };
        let is_followed = self.leader == Some(leader) && self.term == lead.term;
        let calls = !is_followed || lead.idle_at_index.is_some_and(|index| Some(index) != self.applied_at);
        HibernationStatus { idle_at_index: None, calls, wants_timers: lead.term < self.term }
    }
}

/// A fixed pool of slots that limits how many groups run their Raft timers concurrently. Groups take turns holding the
/// slots.
#[derive(Debug, Default)]
pub struct TimerSlots {
    running: BTreeMap<GroupId, Instant>,
    waiting: VecDeque<GroupId>,
}

impl TimerSlots {
    /// Selects which of the groups in `wanting` may run their Raft timers. The groups take turns: each runs its timers
    /// for `time`, or longer if no other group is waiting.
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

    /// Returns `Running` if it is the group's turn to run its timers, and `Waiting` otherwise.
    pub fn of(&self, group_id: GroupId) -> TimerMode {
        if self.running.contains_key(&group_id) { TimerMode::Running } else { TimerMode::Waiting }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::peer::reports::{Lead, Report};

    fn observed(node_id: NodeId) -> Observation {
        let voters = vec![1, 2, 3];
        Observation { group_id: 7, node_id, term: 4, leader: Some(1), applied_at: Some(9), voters }
    }

    fn leading(node_id: NodeId, term: u64, idle_at_index: Option<u64>) -> PeerReports {
        let leads = vec![Lead { group_id: 7, term, idle_at_index, ..Lead::default() }];
        [(node_id, Arc::new(Report { leads, ..Report::default() }))].into()
    }

    fn answering(nodes: &[NodeId]) -> PeerReports {
        nodes.iter().map(|node_id| (*node_id, Arc::default())).collect()
    }

    #[test]
    fn a_leader_needs_heartbeats_only_when_it_may_have_been_replaced() {
        let wants_timers =
            |observed: Observation, reports: PeerReports| observed.as_leader(&reports, None).wants_timers;
        assert!(!wants_timers(observed(1), answering(&[2])));
        assert!(!wants_timers(Observation { voters: vec![1], ..observed(1) }, PeerReports::new()));
        assert!(!wants_timers(observed(1), leading(2, 3, None)));
        assert!(wants_timers(observed(1), answering(&[4, 5])));
        assert!(wants_timers(observed(1), leading(2, 5, None)));
    }

    #[test]
    fn a_follower_trusts_a_reported_leader_and_requests_a_heartbeat_when_behind() {
        let report = |reports: PeerReports| {
            let report = observed(2).as_follower(&reports);
            (report.wants_timers, report.calls)
        };
        assert_eq!(report(leading(1, 4, Some(9))), (false, false));
        assert_eq!(report(leading(1, 4, None)), (false, false));
        assert_eq!(report(leading(1, 4, Some(10))), (false, true));
        assert_eq!(report(leading(3, 5, None)), (false, true));
        assert_eq!(report(leading(3, 3, None)), (true, true), "the reported leader has been deposed");
        assert_eq!(report(answering(&[3])), (true, false), "the leader's node is unresponsive");
    }

    #[tokio::test(start_paused = true)]
    async fn timer_slots_are_limited_and_rotate() {
        let mut slots = TimerSlots::default();
        let time = Duration::from_secs(2);
        let wanting: BTreeSet<GroupId> = (0..250).collect();
        let mut have_run = BTreeSet::new();
        for _ in 0..3 {
            slots.share(&wanting, time);
            let running: Vec<_> = wanting.iter().copied().filter(|id| slots.of(*id) == TimerMode::Running).collect();
            assert_eq!(running.len(), RUNNING_MAX);
            have_run.extend(running);
            tokio::time::advance(time).await;
        }
        assert_eq!(have_run, wanting);
    }
}
