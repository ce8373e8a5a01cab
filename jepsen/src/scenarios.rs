//! Scripted sequences of faults that random fault injection is unlikely to produce.
//!
//! Each scenario creates its own namespace, sets up a situation in which a single server bug would lose confirmed
//! messages, and checks the result. The [`Testbed`] trait lets the same scenarios run on real and simulated clusters.

mod corruption;
mod deletion;
mod directories;
mod ledger;
mod sweep;
mod testbed;

use std::fmt;

use anyhow::ensure;
use clap::ValueEnum;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::corruption::Transfer;
use self::deletion::Absence;
use self::directories::DirectoryFault;
pub use self::testbed::{Part, Testbed};

/// A scripted sequence of faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Flips a bit in one of the leader's SST or blob files, and then moves a follower's replica to another node.
    CorruptThenMove,
    /// Flips a bit in one of the leader's SST or blob files, and then makes a follower catch up from a snapshot.
    CorruptThenCatchUp,
    /// A node starts without its `groups/ID` directory. The directory is restored before the node starts again.
    MissingGroup,
    /// A node starts without its `groups` directory. The directory is restored before the node starts again.
    MissingGroups,
    /// A node starts without its `log`, `votes` and `groups` directories. They are restored before it starts again.
    MissingDirectories,
    /// A node's `log` directory is deleted.
    LostLog,
    /// A node's `votes` directory is deleted.
    LostVotes,
    /// A node's `groups/ID` and `votes` directories are deleted.
    LostGroupAndVotes,
    /// A node's `groups/ID` directory is replaced with an older copy.
    OlderGroup,
    /// A node's `log` directory is replaced with an older copy.
    OlderLog,
    /// The directories of two namespaces are swapped on a node.
    SwappedGroups,
    /// A namespace is deleted and recreated while the node that hosts it is down.
    RecreateWhileDown,
    /// A namespace is deleted and recreated while the node that hosts it is partitioned from the cluster.
    RecreateWhilePartitioned,
    /// Namespaces are deleted while their replicas take snapshots.
    DeleteDuringSnapshot,
    /// Replicas take snapshots and are killed while the rows of a delivered burst are being swept.
    KillDuringSweep,
}

impl Scenario {
    /// All scenarios, grouped by the class of fault.
    pub const CLASSES: [&[Scenario]; 5] = [
        &[Self::CorruptThenMove, Self::CorruptThenCatchUp],
        &[Self::MissingGroup, Self::MissingGroups, Self::OlderGroup, Self::SwappedGroups],
        &[Self::MissingDirectories, Self::LostLog, Self::LostVotes, Self::LostGroupAndVotes, Self::OlderLog],
        &[Self::RecreateWhileDown, Self::RecreateWhilePartitioned, Self::DeleteDuringSnapshot],
        &[Self::KillDuringSweep],
    ];

    /// Returns true if the scenario copies Raft log files. Such a scenario cannot run with a simulated log, which has
    /// no files.
    pub fn needs_log_files(self) -> bool {
        matches!(self, Self::MissingDirectories | Self::OlderLog)
    }

    /// Returns true if the scenario calls [`Testbed::set_partitioned`].
    pub fn needs_partitions(self) -> bool {
        matches!(self, Self::RecreateWhileDown | Self::RecreateWhilePartitioned)
    }

    /// Runs the scenario on a healthy cluster of at least three members, and deletes its namespaces afterwards.
    ///
    /// # Errors
    /// Fails if a check finds a violation or the scenario cannot be completed. After a failure, nodes may be left
    /// stopped or partitioned.
    pub async fn run(self, testbed: &impl Testbed, seed: u64) -> anyhow::Result<()> {
        let name = &self.to_string();
        let random = &mut StdRng::seed_from_u64(seed);
        let exits_before = testbed.exits();
        let mut stage = async |fault| directories::run(testbed, name, fault, random).await;
        match self {
            Self::CorruptThenMove => corruption::run(testbed, name, Transfer::Move, random).await,
            Self::CorruptThenCatchUp => corruption::run(testbed, name, Transfer::CatchUp, random).await,
            Self::MissingGroup => stage(DirectoryFault::MissingOnce(|id| vec![Part::Group(id)])).await,
            Self::MissingGroups => stage(DirectoryFault::MissingOnce(|_| vec![Part::Groups])).await,
            Self::MissingDirectories => {
                stage(DirectoryFault::MissingOnce(|_| vec![Part::Log, Part::Votes, Part::Groups])).await
            }
            Self::LostLog => stage(DirectoryFault::Lost(|_| vec![Part::Log])).await,
            Self::LostVotes => stage(DirectoryFault::Lost(|_| vec![Part::Votes])).await,
            Self::LostGroupAndVotes => stage(DirectoryFault::Lost(|id| vec![Part::Group(id), Part::Votes])).await,
            Self::OlderGroup => stage(DirectoryFault::Older(|id| vec![Part::Group(id)])).await,
            Self::OlderLog => stage(DirectoryFault::Older(|_| vec![Part::Log])).await,
            Self::SwappedGroups => directories::swap(testbed, name, random).await,
            Self::RecreateWhileDown => deletion::recreate(testbed, name, Absence::Down, random).await,
            Self::RecreateWhilePartitioned => deletion::recreate(testbed, name, Absence::Partitioned, random).await,
            Self::DeleteDuringSnapshot => deletion::during_snapshots(testbed, name, random).await,
            Self::KillDuringSweep => sweep::run(testbed, name, random).await,
        }?;
        let exits = testbed.exits() - exits_before;
        // Exits are expected in `MissingDirectories`, because a node refuses to start if it has lost all records of its
        // Raft votes.
        ensure!(exits == 0 || self == Self::MissingDirectories, "nodes exited unexpectedly {exits} times");
        Ok(())
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scenario_is_in_one_class() {
        let mut classified = Scenario::CLASSES.concat();
        classified.sort_by_key(|scenario| *scenario as usize);
        assert_eq!(classified, Scenario::value_variants());
    }
}
