//! Staged faults: sequences of steps that a random schedule is unlikely to produce.
//!
//! Each scenario creates its own namespace, brings the cluster into a state in which one wrong decision loses confirmed messages,
//! and checks the result. The harness and the simulation run the same scenarios through [`Testbed`].

mod corruption;
mod deletion;
mod directories;
mod ledger;
mod testbed;

use std::fmt;

use anyhow::ensure;
use clap::ValueEnum;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use self::corruption::Transfer;
use self::deletion::Absence;
use self::directories::Mishap;
pub use self::testbed::{Part, Testbed};

/// A staged fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// A bit flips in an SST or blob file of the leader, and then a follower is drained.
    CorruptThenMove,
    /// A bit flips in an SST or blob file of the leader, and then a follower needs a snapshot.
    CorruptThenCatchUp,
    /// A node starts once without `groups/ID`.
    MissingGroup,
    /// A node starts once without `groups`.
    MissingGroups,
    /// A node starts once without `log`, `votes` and `groups`.
    MissingDirectories,
    /// A node loses `log`.
    LostLog,
    /// A node loses `votes`.
    LostVotes,
    /// A node loses `groups/ID` and `votes`.
    LostGroupAndVotes,
    /// A node's `groups/ID` is replaced with an older copy.
    OlderGroup,
    /// A node's `log` is replaced with an older copy.
    OlderLog,
    /// The directories of two namespaces are swapped on a node.
    SwappedGroups,
    /// A namespace is deleted and recreated while its node is down.
    RecreateWhileDown,
    /// A namespace is deleted and recreated while its node is partitioned from the others.
    RecreateWhilePartitioned,
    /// Namespaces are deleted while their replicas take snapshots.
    DeleteDuringSnapshot,
}

impl Scenario {
    /// All scenarios, grouped by the class of fault.
    pub const CLASSES: [&[Scenario]; 4] = [
        &[Self::CorruptThenMove, Self::CorruptThenCatchUp],
        &[Self::MissingGroup, Self::MissingGroups, Self::OlderGroup, Self::SwappedGroups],
        &[Self::MissingDirectories, Self::LostLog, Self::LostVotes, Self::LostGroupAndVotes, Self::OlderLog],
        &[Self::RecreateWhileDown, Self::RecreateWhilePartitioned, Self::DeleteDuringSnapshot],
    ];

    /// Returns true if the scenario copies the files of the Raft log, which a simulated log does not have.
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
    /// The violation, or the step that could not be completed. Nodes may then be left stopped or partitioned.
    pub async fn run(self, testbed: &impl Testbed, seed: u64) -> anyhow::Result<()> {
        let (name, random) = (&self.to_string(), &mut StdRng::seed_from_u64(seed));
        let exits_before = testbed.exits();
        let mut stage = async |mishap| directories::run(testbed, name, mishap, random).await;
        match self {
            Self::CorruptThenMove => corruption::run(testbed, name, Transfer::Move, random).await,
            Self::CorruptThenCatchUp => corruption::run(testbed, name, Transfer::CatchUp, random).await,
            Self::MissingGroup => stage(Mishap::MissingOnce(|id| vec![Part::Group(id)])).await,
            Self::MissingGroups => stage(Mishap::MissingOnce(|_| vec![Part::Groups])).await,
            Self::MissingDirectories => {
                stage(Mishap::MissingOnce(|_| vec![Part::Log, Part::Votes, Part::Groups])).await
            }
            Self::LostLog => stage(Mishap::Lost(|_| vec![Part::Log])).await,
            Self::LostVotes => stage(Mishap::Lost(|_| vec![Part::Votes])).await,
            Self::LostGroupAndVotes => stage(Mishap::Lost(|id| vec![Part::Group(id), Part::Votes])).await,
            Self::OlderGroup => stage(Mishap::Older(|id| vec![Part::Group(id)])).await,
            Self::OlderLog => stage(Mishap::Older(|_| vec![Part::Log])).await,
            Self::SwappedGroups => directories::swap(testbed, name, random).await,
            Self::RecreateWhileDown => deletion::recreate(testbed, name, Absence::Down, random).await,
            Self::RecreateWhilePartitioned => deletion::recreate(testbed, name, Absence::Partitioned, random).await,
            Self::DeleteDuringSnapshot => deletion::during_snapshots(testbed, name, random).await,
        }?;
        let exits = testbed.exits() - exits_before;
        // A node that has lost every copy of its votes is expected to refuse to start.
        ensure!(exits == 0 || self == Self::MissingDirectories, "nodes exited {exits} times");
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
