//! Whether this node leads still, or somebody else may by now.
//!
//! A leader that stood still, because its process was stopped, its disk hung or its machine was paused, does not know that
//! it was replaced. What it had decided before may not hold any more: a message that it leased was acknowledged by another
//! consumer since, or recalled. So whatever shows such decisions to a client asks here first.

use std::time::Duration;

use openraft::Instant as _;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::group::{Group, ReadError};
use crate::leadership::{silence_max, silence_of_majority};
use crate::rest::Timers;
use crate::types::{NodeId, Raft};

impl Group {
    /// How long ago this leader has heard of another node last; none if it does not lead, or has not heard of it yet.
    pub fn silence_of(&self, node_id: NodeId) -> Option<Duration> {
        if !self.is_system() {
            // It may have no replica, and the group may rest.
            return self.reports.silence_of(node_id);
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = metrics.heartbeat.as_ref()?.get(&node_id)?.as_ref()?;
        Some(heard.elapsed())
    }

    /// True if this node has heard lately of the leader that it knows, or leads itself and has heard of a majority. A leader may be
    /// gone, or be cut off, for long where no majority is left to elect another; and a node that starts knows who led before. Raft
    /// that does not answer here is given the benefit of the doubt.
    pub async fn hears_leader(&self) -> bool {
        if self.rest.timers() != Timers::Running {
            return self.rest.timers() == Timers::Vouched;
        }
        let patience = silence_max(&self.raft);
        if self.leadership.borrow().is_local {
            // Votes are not enough: openraft refuses writes until a majority has answered the one whom it has elected.
            let was_answered = silence_of_majority(&self.raft.metrics().borrow_watched()).is_some();
            return was_answered && !self.leadership.borrow().is_cut_off;
        }
        // What it has read at its start it has not heard.
        let patience = patience.min(self.started.elapsed());
        let heard = self.raft.with_raft_state(|state| state.vote_last_modified());
        match tokio::time::timeout(ANSWER_TIMEOUT, heard).await {
            Ok(Ok(Some(heard))) => heard.elapsed() < patience,
            _ => true,
        }
    }
}

/// How long this node's own Raft may take to say what it knows.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);

/// This node's leadership of one term, as it was confirmed by a majority.
#[derive(Debug)]
pub struct Standing {
    raft: Raft,
    term: u64,
    /// How long nobody else is elected after a majority has heard of this leader.
    lease: Duration,
    /// Until then nobody else can lead.
    sure_until: Option<Instant>,
}

impl Standing {
    /// That of the present term.
    pub fn of(group: &Group) -> Standing {
        let raft = group.raft.clone();
        let lease = Duration::from_millis(raft.config().election_timeout_max);
        Standing { raft, term: group.leadership.borrow().term, lease, sure_until: None }
    }

    /// Resolves when nobody else can have led since the term began: at once if a majority has answered this leader within
    /// the length of its lease, or else when a majority has confirmed it. The clock that is read stands still in no process
    /// that is stopped. Errors: [`ReadError::NotLeader`], also if the node leads again in a later term.
    pub async fn confirm(&mut self) -> Result<(), ReadError> {
        let now = Instant::now();
        if self.sure_until.is_some_and(|until| now < until) {
            return Ok(());
        }
        self.sure_until = self.look()?;
        if self.sure_until.is_some_and(|until| now < until) {
            return Ok(());
        }
        // What was decided is applied: nothing is to be waited for.
        let _ = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|_| ReadError::NotLeader)?;
        self.sure_until = self.look()?;
        Ok(())
    }

    /// How long the lease is good for by what a majority has answered so far.
    fn look(&self) -> Result<Option<Instant>, ReadError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != openraft::ServerState::Leader || metrics.current_term != self.term {
            return Err(ReadError::NotLeader);
        }
        let left = silence_of_majority(&metrics).and_then(|silence| self.lease.checked_sub(silence));
        Ok(left.map(|left| Instant::now() + left))
    }
}
