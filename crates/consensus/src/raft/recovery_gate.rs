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

/// What decides whether the replica stands for election.
#[derive(Debug, Default)]
struct State {
    participation: Participation,
    /// Whether a new group is waiting for its designated first leader.
    is_held: bool,
    /// Whether the replica's timers are stopped.
    is_paused: bool,
}

impl State {
    /// Switches Raft's elections on or off to match.
    fn apply(&self, raft: &Raft) {
        let may_stand = self.participation == Participation::Full;
        raft.runtime_config().elect(may_stand && !self.is_held && !self.is_paused);
    }
}

/// A flag that restricts voting while a replica is recovering. It is shared by all components that take part in
/// elections, and is cheap to clone.
///
/// Raft has one switch for its election timer, so the other reasons to stop that timer also go through the gate.
#[derive(Debug, Clone, Default)]
pub struct RecoveryGate {
    /// Locked while Raft's elections are switched on or off, so that they are never on during a recovery.
    state: Arc<Mutex<State>>,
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
        let state = State { participation, ..State::default() };
        RecoveryGate { state: Arc::new(Mutex::new(state)), ..RecoveryGate::default() }
    }

    /// Returns whether the replica may vote for a candidate whose last log ID is `candidate_last`.
    ///
    /// During recovery, the candidate's log must be at least as up to date as the log that this replica had before
    /// recovery began. Raft separately makes the same check against the replica's current log.
    pub fn admits(&self, candidate_last: Option<LogId>) -> bool {
        match self.state.lock().participation {
            Participation::Full => true,
            Participation::VotesFrom(last) => candidate_last >= Some(last),
            Participation::Abstains => false,
        }
    }

    /// Returns whether the replica votes by a former log that reached `entry`.
    pub(crate) fn remembers(&self, entry: Option<LogId>) -> bool {
        matches!(self.state.lock().participation, Participation::VotesFrom(last) if Some(last) >= entry)
    }

    /// Returns the data loss that the replica reports with its votes.
    pub fn accepted_loss(&self) -> &AcceptedLoss {
        &self.accepted_loss
    }

    /// Returns whether the replica is recovering.
    pub fn is_recovering(&self) -> bool {
        self.state.lock().participation != Participation::Full
    }

    /// Keeps the replica from standing for election until [`Self::allow_elections`] is called.
    pub(crate) fn hold_elections(&self, raft: &Raft) {
        let mut state = self.state.lock();
        state.is_held = true;
        state.apply(raft);
    }

    /// Lets the replica stand for election, unless it is recovering. Returns whether it may.
    pub fn allow_elections(&self, raft: &Raft) -> bool {
        let mut state = self.state.lock();
        state.is_held = false;
        state.apply(raft);
        state.participation == Participation::Full
    }

    /// Stops or restarts the election timer for hibernation.
    pub(super) fn pause_elections(&self, raft: &Raft, is_paused: bool) {
        let mut state = self.state.lock();
        state.is_paused = is_paused;
        state.apply(raft);
    }

    /// Takes a running replica out of elections, because it turns out to have lost entries.
    pub(crate) fn begin(&self, raft: &Raft) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.participation, Participation::Abstains) == Participation::Full {
            state.apply(raft);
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
        self.state.lock().participation = Participation::Full;
        self.allow_elections(raft);
    }
}
