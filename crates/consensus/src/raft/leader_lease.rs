//! The leader lease, which guarantees that no other node has become the leader.
//!
//! A leader can be replaced without noticing, for example while its process is suspended, its disk hangs or its host is
//! paused. Its earlier decisions may then be stale. A message that it leased to a consumer may since have been
//! recalled, or acknowledged by another consumer. The leader must therefore check the leader lease before it exposes
//! such a decision to a client.

use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use super::error::ReadError;
use super::handle::Raft;
use super::leadership::since_quorum_ack;

/// This node's leader lease for one term.
#[derive(Debug)]
pub struct LeaderLease {
    raft: Raft,
    term: u64,
    /// The lease duration. Once a majority has acknowledged this leader, no other node can be elected until this much
    /// time has passed.
    lease: Duration,
    /// The expiry time of the lease. No other node can become the leader before then.
    valid_until: Option<Instant>,
}

impl LeaderLease {
    /// Creates a leader lease for `term`. The lease is not valid until it has been confirmed.
    pub(crate) fn new(raft: Raft, term: u64) -> LeaderLease {
        let lease = Duration::from_millis(raft.config().election_timeout_max);
        LeaderLease { raft, term, lease, valid_until: None }
    }

    /// Confirms that no other node has become the leader since this node's term began.
    ///
    /// Returns immediately if a majority has acknowledged this leader within the lease duration. Otherwise, waits for a
    /// new acknowledgement from a majority. The lease is measured on a clock that keeps running while the process is
    /// suspended.
    ///
    /// # Errors
    /// Returns [`ReadError::NotLeader`] if leadership cannot be confirmed for this term, even if the node has been
    /// reelected in a later one.
    pub async fn confirm(&mut self) -> Result<(), ReadError> {
        let now = Instant::now();
        if self.valid_until.is_some_and(|until| now < until) {
            return Ok(());
        }
        self.valid_until = self.expiry()?;
        if self.valid_until.is_some_and(|until| now < until) {
            return Ok(());
        }
        // Confirm leadership, but do not wait for the read index to be applied. The caller only acts on entries that
        // are already applied.
        let _ = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(|_| ReadError::NotLeader)?;
        self.valid_until = self.expiry()?;
        Ok(())
    }

    /// Returns the time at which the lease expires, based on the latest acknowledgement from a quorum.
    fn expiry(&self) -> Result<Option<Instant>, ReadError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != openraft::ServerState::Leader || metrics.current_term != self.term {
            return Err(ReadError::NotLeader);
        }
        // Read the clock first, so that a process pause at this point shortens the lease instead of extending it.
        let now = Instant::now();
        let left = since_quorum_ack(&metrics).and_then(|silence| self.lease.checked_sub(silence));
        Ok(left.map(|left| now + left))
    }
}
