//! Keeps a replica out of elections during its [recovery](crate::replica::recovery).

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::accepted_loss::AcceptedLoss;
use super::handle::Raft;
use crate::types::LogId;

/// The part that a replica takes in elections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Participation {
    #[default]
    Full,
    /// Recovering, but known to have acknowledged nothing after this entry before the recovery began.
    VotesFrom(LogId),
    /// Recovering, without knowing what it has acknowledged.
    Abstains,
}

/// A flag that restricts voting while a replica is recovering. It is shared by all components that take part in
/// elections, and is cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct RecoveryGate {
    /// Locked while Raft's elections are switched on or off, so that they are never on during a recovery.
    participation: Arc<Mutex<Participation>>,
    begun: Arc<Notify>,
    accepted_loss: AcceptedLoss,
}

impl RecoveryGate {
    /// Creates a gate that prevents a recovering replica from voting. For a healthy replica, use
    /// `RecoveryGate::default`.
    pub fn recovering() -> RecoveryGate {
        RecoveryGate::with_acknowledged(None)
    }

    /// Creates a gate for a recovering replica. `acknowledged` is the ID of the last log entry that the replica had
    /// before recovery began.
    pub fn with_acknowledged(acknowledged: Option<LogId>) -> RecoveryGate {
        let participation = acknowledged.map_or(Participation::Abstains, Participation::VotesFrom);
        RecoveryGate { participation: Arc::new(Mutex::new(participation)), ..RecoveryGate::default() }
    }

    /// Returns whether the replica may vote for a candidate whose last log ID is `candidate_last`.
    ///
    /// During recovery, the candidate's log must be at least as up to date as the log that this replica had before
    /// recovery began. Raft separately makes the same check against the replica's current log.
    pub fn admits(&self, candidate_last: Option<LogId>) -> bool {
        match *self.participation.lock() {
            Participation::Full => true,
            Participation::VotesFrom(last) => candidate_last >= Some(last),
            Participation::Abstains => false,
        }
    }

    /// Returns whether the replica votes by a former log that reached `entry`.
    pub(crate) fn remembers(&self, entry: Option<LogId>) -> bool {
        matches!(*self.participation.lock(), Participation::VotesFrom(last) if Some(last) >= entry)
    }

    /// Returns the data loss that the replica reports with its votes.
    pub fn accepted_loss(&self) -> &AcceptedLoss {
        &self.accepted_loss
    }

    /// Returns whether the replica is recovering.
    pub fn is_recovering(&self) -> bool {
        *self.participation.lock() != Participation::Full
    }

    /// Lets the replica stand for election, unless it is recovering. Returns whether it may.
    pub fn allow_elections(&self, raft: &Raft) -> bool {
        let participation = self.participation.lock();
        let may_stand = *participation == Participation::Full;
        raft.runtime_config().elect(may_stand);
        may_stand
    }

    /// Takes a running replica out of elections, because it turns out to have lost entries.
    pub(crate) fn begin(&self, raft: &Raft) {
        let mut participation = self.participation.lock();
        if std::mem::replace(&mut *participation, Participation::Abstains) == Participation::Full {
            raft.runtime_config().elect(false);
            self.begun.notify_one();
        }
    }

    /// Waits until a running replica turns out to have lost entries. Only one task may wait.
    pub async fn begun(&self) {
        self.begun.notified().await;
    }

    /// Allows the replica to vote and become a candidate again. Call this only after the recovery has been durably
    /// marked as complete.
    pub fn end(&self, raft: &Raft) {
        *self.participation.lock() = Participation::Full;
        self.allow_elections(raft);
    }
}
