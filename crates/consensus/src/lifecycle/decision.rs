//! The decision of what to do with a replica, as a pure function of what is on disk.
//!
//! # To ensure correctness
//!
//! - Only a committed catalog entry leads to deletion. A missing, outdated or foreign file never does.
//! - A replica votes only if its log covers everything that it ever acknowledged.
//! - A replica that may have forgotten its vote does not run at all: it could accept entries from a deposed leader.

use dwell_storage::replicas::Quarantine;

/// The condition of one part of a replica's storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The part is intact and consistent with the other parts.
    Present,
    /// The part does not exist.
    Missing,
    /// The part is intact, but another part shows that a newer version existed.
    Older,
    /// The part belongs to another cluster, node or group.
    Foreign,
    /// The part is incomplete or fails a checksum.
    Corrupt,
}

/// The catalog's entry for a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignment {
    /// The replica belongs on this node. The system group always does.
    Assigned,
    /// The namespace exists, but has no replica on this node.
    Elsewhere,
    /// The namespace was deleted.
    Deleted,
    /// The catalog has never contained the group.
    Unknown,
}

/// The place of a replica in the cluster, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// The catalog's entry.
    pub assignment: Assignment,
    /// Whether the catalog has caught up with its leader since the process started. Until then it may be older than
    /// the catalog that the previous process acted on.
    pub is_current: bool,
    /// Whether the group has replicas on other nodes.
    pub has_peers: bool,
}

/// The contents of a replica's storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inventory {
    /// The ids of node and cluster in the data directory.
    pub identity: Condition,
    /// The highest copy of the vote. It is `Missing` only if nothing shows that the replica ever voted, and `Older` if
    /// another part shows a later term.
    pub vote: Condition,
    /// The replica's entries in the Raft log.
    pub log: Condition,
    /// The state database. It is `Older` if it ends before the log begins.
    pub state: Condition,
    /// The newest snapshot. It is `Older` if it ends before the log begins.
    pub snapshot: Condition,
    /// Whether the log has been purged, so that the state cannot be replayed from the log alone.
    pub is_log_purged: bool,
    /// Whether an earlier recovery is unfinished.
    pub is_recovering: bool,
    /// Whether an operator has allowed the replica to vote with incomplete data.
    pub is_loss_accepted: bool,
}

/// The next step in a replica's life.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Change nothing until the catalog is current.
    Wait,
    /// Change nothing until an operator intervenes.
    Halt(HaltReason),
    /// Run the replica.
    Start {
        /// The files to move aside first.
        quarantine: Quarantine,
        /// If false, the replica starts with an empty log. A recovering replica leaves the old entries on disk until a
        /// leader replaces them.
        keeps_log: bool,
        /// The replica's part in elections until it has caught up with a leader.
        voting: Voting,
    },
    /// Delete the replica.
    Remove {
        /// The files to move aside first.
        quarantine: Quarantine,
        /// Whether the vote is kept, because the replica may be moved back to this node.
        keeps_vote: bool,
    },
}

/// A replica's part in elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voting {
    /// The replica votes and stands for election.
    Full,
    /// The replica has lost its state but not its log. It cannot lead, but it knows what it has acknowledged, and votes
    /// for a candidate whose log is at least as up to date. Otherwise a group of two could never recover.
    ByStoredLog,
    /// The replica may have forgotten entries, and takes no part.
    Abstain,
}

/// The reason why a replica cannot run, with the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HaltReason {
    /// The data directory as a whole is not usable by this node.
    #[error("start the node with its own, complete data directory (`--node-id`, `--data-dir`)")]
    WrongDirectory,
    /// The replica might vote twice in one term.
    #[error(
        "this node has lost its votes and could vote twice in one term; put `log` and `votes` back, or replace the \
         node with one that has a new id and an empty data directory"
    )]
    VoteLost,
    /// Data is missing and this is the only replica.
    #[error(
        "there is no other replica to recover from; put the files back, restore a backup (`dwell backup restore` or \
         `dwell namespace restore`), or see \"Corrupt or missing files\" in the operations guide"
    )]
    NoPeers,
}

impl Inventory {
    /// A replica with nothing missing.
    pub const INTACT: Inventory = Inventory {
        identity: Condition::Present,
        vote: Condition::Present,
        log: Condition::Present,
        state: Condition::Present,
        snapshot: Condition::Present,
        is_log_purged: false,
        is_recovering: false,
        is_loss_accepted: false,
    };
}

/// Decides what to do with a replica.
pub fn decide(inventory: Inventory, placement: Placement) -> Action {
    use Condition::{Corrupt, Foreign, Missing, Older, Present};

    let Inventory { identity, vote, log, state, snapshot, .. } = inventory;
    // A missing identity is written again from the configuration and the state.
    if !matches!(identity, Present | Missing) {
        return Action::Halt(HaltReason::WrongDirectory);
    }
    let quarantine = Quarantine {
        // An older state is a committed prefix of the current one, which a snapshot replaces in the normal way.
        state: matches!(state, Foreign | Corrupt),
        // An older snapshot is of no use to followers, unless the log is replaced as well.
        snapshot: matches!(snapshot, Foreign | Corrupt) || (snapshot == Older && state == Present),
        is_foreign: state == Foreign || snapshot == Foreign,
    };
    match placement.assignment {
        Assignment::Assigned if placement.is_current || log == Present => {}
        Assignment::Elsewhere | Assignment::Deleted if placement.is_current => {
            return Action::Remove { quarantine, keeps_vote: placement.assignment == Assignment::Elsewhere };
        }
        _ => return Action::Wait,
    }
    if !matches!(vote, Present | Missing) {
        return Action::Halt(HaltReason::VoteLost);
    }

    // A replica that never voted has acknowledged nothing. Its state is empty, or was restored from a backup.
    let is_new = vote == Missing && log == Missing && matches!(state, Present | Missing);
    let keeps_log = log == Present && (state == Present || snapshot == Present || !inventory.is_log_purged);
    let is_complete = (is_new || keeps_log) && !inventory.is_recovering;
    let has_data = keeps_log || matches!(state, Present | Older) || matches!(snapshot, Present | Older);
    let voting = if is_complete || (inventory.is_loss_accepted && (has_data || placement.has_peers)) {
        Voting::Full
    } else if !placement.has_peers {
        return Action::Halt(HaltReason::NoPeers);
    } else if log == Present && !inventory.is_recovering {
        Voting::ByStoredLog
    } else {
        Voting::Abstain
    };
    Action::Start { quarantine, keeps_log, voting }
}

#[cfg(test)]
mod tests {
    use super::Assignment::*;
    use super::Condition::*;
    use super::*;

    /// Checks a property on all 400,000 combinations.
    fn for_all(holds: impl Fn(Inventory, Placement, Action) -> bool) {
        for mut rest in 0..5_usize.pow(5) * 4 * 2_usize.pow(5) {
            let mut digit = |base: usize| {
                let digit = rest % base;
                rest /= base;
                digit
            };
            let [identity, vote, log, state, snapshot] =
                [(); 5].map(|()| [Present, Missing, Older, Foreign, Corrupt][digit(5)]);
            let assignment = [Assigned, Elsewhere, Deleted, Unknown][digit(4)];
            let [is_log_purged, is_recovering, is_loss_accepted, is_current, has_peers] =
                [(); 5].map(|()| digit(2) == 1);
            let disk =
                Inventory { identity, vote, log, state, snapshot, is_log_purged, is_recovering, is_loss_accepted };
            let placement = Placement { assignment, is_current, has_peers };
            let action = decide(disk, placement);
            assert!(holds(disk, placement, action), "{action:?} for {disk:?}, {placement:?}");
        }
    }

    fn is_trusted(condition: Condition) -> bool {
        [Present, Missing].contains(&condition)
    }

    fn has_gap(disk: Inventory) -> bool {
        disk.is_log_purged && ![disk.state, disk.snapshot].contains(&Present)
    }

    #[test]
    fn only_a_current_catalog_causes_deletion() {
        for_all(|disk, placement, action| {
            let is_decided = placement.is_current && [Elsewhere, Deleted].contains(&placement.assignment);
            matches!(action, Action::Remove { .. }) == (is_decided && is_trusted(disk.identity))
        });
    }

    #[test]
    fn a_vote_is_kept_until_its_namespace_is_deleted() {
        for_all(|_, placement, action| {
            !matches!(action, Action::Remove { keeps_vote: false, .. }) || placement.assignment == Deleted
        });
    }

    #[test]
    fn a_replica_that_may_have_forgotten_an_entry_does_not_vote() {
        for_all(|disk, _, action| {
            let has_participated = disk.vote != Missing || disk.log != Missing;
            let may_have_forgotten = disk.is_recovering || (has_participated && disk.log != Present);
            let is_incomplete = may_have_forgotten || (has_participated && has_gap(disk));
            match action {
                Action::Start { voting: Voting::Full, .. } => !is_incomplete || disk.is_loss_accepted,
                Action::Start { voting: Voting::ByStoredLog, .. } => !may_have_forgotten,
                _ => true,
            }
        });
    }

    #[test]
    fn a_replica_runs_only_where_assigned_and_with_its_own_identity_and_vote() {
        for_all(|disk, placement, action| {
            let may_run = is_trusted(disk.identity) && is_trusted(disk.vote) && placement.assignment == Assigned;
            may_run || !matches!(action, Action::Start { .. })
        });
    }

    #[test]
    fn corrupt_and_foreign_files_are_quarantined_and_intact_ones_are_not() {
        for_all(|disk, _, action| {
            let (Action::Start { quarantine, .. } | Action::Remove { quarantine, .. }) = action else { return true };
            [(disk.state, quarantine.state), (disk.snapshot, quarantine.snapshot)].into_iter().all(|part| match part {
                (Foreign, is_moved) => is_moved && quarantine.is_foreign,
                (Corrupt, is_moved) => is_moved,
                (Present | Missing, is_moved) => !is_moved,
                (Older, is_moved) => !is_moved || disk.state == Present,
            })
        });
    }

    #[test]
    fn a_log_is_used_exactly_when_it_is_intact_and_continues_the_state() {
        for_all(|disk, _, action| match action {
            Action::Start { keeps_log, .. } => keeps_log == (disk.log == Present && !has_gap(disk)),
            _ => true,
        });
    }

    #[test]
    fn a_stale_catalog_creates_no_replica() {
        for_all(|disk, placement, action| {
            placement.is_current || disk.log == Present || !matches!(action, Action::Start { .. })
        });
    }

    #[test]
    fn a_replica_needs_no_operator_if_it_has_peers_or_all_its_data() {
        for_all(|disk, placement, action| {
            let is_assigned = placement.assignment == Assigned && placement.is_current;
            if !(is_assigned && is_trusted(disk.identity) && is_trusted(disk.vote)) {
                return true;
            }
            let is_new = [disk.vote, disk.log, disk.state] == [Missing; 3];
            let has_all = (is_new || (disk.log == Present && !has_gap(disk))) && !disk.is_recovering;
            match action {
                Action::Start { voting, .. } => voting == Voting::Full || (!has_all && placement.has_peers),
                _ => !has_all && !placement.has_peers,
            }
        });
    }
}
