//! Decides what to do with a replica, as a pure function of its stored data.
//!
//! # Correctness
//!
//! - A replica is deleted only because of a committed catalog entry, never because a file is missing, outdated or
//!   foreign.
//! - A replica votes only if its log covers everything that it ever acknowledged.
//! - A replica that may have forgotten its vote does not run, because it could accept entries from a deposed leader.

use dwell_storage::data_directory::replicas::Quarantine;

/// The condition of one component of a replica's storage, such as its log, state store or snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The data is intact and consistent with the replica's other files.
    Present,
    /// The data does not exist.
    Missing,
    /// The data is intact but outdated: the replica's other files show that a newer version existed.
    Older,
    /// The data belongs to another cluster, node or group.
    Foreign,
    /// The data is incomplete or fails checksum verification.
    Corrupt,
}

/// Whether the namespace catalog assigns a replica to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignment {
    /// The replica is assigned to this node. This is always the case for the system group.
    Assigned,
    /// The namespace exists, but has no replica on this node.
    Elsewhere,
    /// The namespace was deleted.
    Deleted,
    /// The Raft group has never been listed in the namespace catalog.
    Unknown,
}

/// A replica's placement, according to this node's copy of the namespace catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placement {
    /// Whether the catalog assigns the replica to this node.
    pub assignment: Assignment,
    /// Whether this node's copy of the catalog has caught up with the leader's since startup. Until it has, the copy
    /// may be older than the one that the node used before it restarted.
    pub is_current: bool,
    /// Whether the group has replicas on other nodes.
    pub has_peers: bool,
}

/// The condition of each component of a replica's storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inventory {
    /// The condition of the node's stored identity (the node ID and cluster ID in the data directory).
    pub identity: Condition,
    /// The condition of the highest stored Raft vote. It is `Older` if the log, state store or snapshot contains a term
    /// later than the vote's term. It is `Missing` only if there is no evidence that the replica ever voted.
    pub vote: Condition,
    /// The condition of the replica's entries in the Raft log.
    pub log: Condition,
    /// The condition of the state store. It is `Older` if there is a gap between its last applied entry and the start
    /// of the log.
    pub state: Condition,
    /// The condition of the newest snapshot. `Older` means that there is a gap between the snapshot's last entry and
    /// the start of the log.
    pub snapshot: Condition,
    /// Whether log entries have been purged. If so, the state store cannot be rebuilt from the log alone.
    pub is_log_purged: bool,
    /// Whether an earlier recovery is unfinished.
    pub is_recovering: bool,
    /// Whether an operator has allowed the replica to vote with incomplete data.
    pub is_loss_accepted: bool,
}

/// The next step in a replica's lifecycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Take no action until this node's copy of the namespace catalog is up to date.
    Wait,
    /// Take no action until an operator intervenes.
    Halt(HaltReason),
    /// Run the replica.
    Start {
        /// The files to quarantine before the replica starts.
        quarantine: Quarantine,
        /// Whether the replica keeps its log instead of starting with an empty one. Even if this is `false`, a
        /// recovering replica leaves the old entries on disk until a leader replaces them.
        keeps_log: bool,
        /// How the replica participates in elections while it is catching up with a leader.
        voting: Voting,
    },
    /// Delete the replica.
    Remove {
        /// The files to quarantine before the replica is deleted.
        quarantine: Quarantine,
        /// Whether to keep the stored Raft vote, in case the replica is later moved back to this node.
        keeps_vote: bool,
    },
}

/// A replica's role in elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voting {
    /// The replica votes and stands for election.
    Full,
    /// The replica has lost its state store but still has its log. It cannot become the leader, but it may vote for a
    /// candidate whose log is at least as up to date as its own. Without this vote, a two-node group could never
    /// recover.
    ByStoredLog,
    /// The replica may have lost entries, so it neither votes nor stands for election.
    Abstain,
}

/// The reason why a replica cannot run. Each error message explains how to fix the problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HaltReason {
    /// This node cannot use the data directory at all.
    #[error("check that `--data-dir` points to a complete data directory and that `--node-id` is correct")]
    WrongDirectory,
    /// The stored vote was lost, so the replica could vote twice in one term.
    #[error(
        "this node has lost its Raft vote records and could vote twice in one term; restore the `log` and `votes` \
         directories, or replace the node using a new node ID and an empty data directory"
    )]
    VoteLost,
    /// Data is missing and this is the only replica.
    #[error(
        "there is no other replica to recover from; restore the original files or a backup (`dwell backup restore` or \
         `dwell namespace restore`). See docs/operations/recovery.md"
    )]
    NoPeers,
}

impl Inventory {
    /// The inventory of a replica whose storage is complete and intact.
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
    // Missing node and cluster IDs are not fatal, because they are restored from the configuration and the state store.
    if !matches!(identity, Present | Missing) {
        return Action::Halt(HaltReason::WrongDirectory);
    }
    let quarantine = Quarantine {
        // An outdated state store does not need to be quarantined. It contains only committed data, and Raft replaces
        // it with a snapshot as usual.
        state: matches!(state, Foreign | Corrupt),
        // Quarantine an outdated snapshot if the state store is intact. Followers could not use such a snapshot to
        // catch up, because there is a gap between it and the start of the log.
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

    // A replica that has never voted cannot have acknowledged any log entries. Its state store is either empty or
    // restored from a backup.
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

    /// Asserts that `holds` is true for all 400,000 combinations of inventory and placement.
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
