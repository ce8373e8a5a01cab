//! The interface between scenarios and a real or simulated cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use dwell_client::{Client, ClientOptions, Error};

/// Clients give up early, because scenarios retry whole steps.
const RETRY_DEADLINE: Duration = Duration::from_secs(15);

/// A subdirectory of a node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The Raft log of all groups.
    Log,
    /// The copies of the votes that are kept outside the log.
    Votes,
    /// The states and snapshots of all groups.
    Groups,
    /// The state and snapshots of the group with this id.
    Group(u64),
}

impl Part {
    /// Returns the path of this part in a data directory.
    pub fn path(self, data_directory: &Path) -> PathBuf {
        match self {
            Part::Log => data_directory.join("log"),
            Part::Votes => data_directory.join("votes"),
            Part::Groups => data_directory.join("groups"),
            Part::Group(id) => data_directory.join("groups").join(id.to_string()),
        }
    }
}

/// A cluster whose processes, network and files a scenario controls.
pub trait Testbed {
    /// Returns the ids of the members.
    fn members(&self) -> Vec<u64>;

    /// Returns the address at which a node serves clients.
    fn client_address(&self, node: u64) -> String;

    /// Returns the options that clients need to reach the nodes.
    fn client_options(&self) -> ClientOptions;

    /// Returns a node's data directory.
    fn data_directory(&self, node: u64) -> PathBuf;

    /// Returns how many log entries the nodes keep behind a snapshot.
    fn log_entries_kept(&self) -> u64;

    /// Returns how often members have exited without being told to.
    fn exits(&self) -> u32;

    /// Kills a node, which stays down until it is started.
    fn kill(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Stops a node so that it flushes its states to disk.
    fn shut_down(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Starts a node that is down, without waiting for it to become ready.
    fn start(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Cuts or restores the links between a node and the other members. Clients still reach the node.
    fn set_partitioned(&self, node: u64, is_partitioned: bool);

    /// Deletes a part of the data directory of a node that is down.
    fn remove(&self, node: u64, part: Part) -> io::Result<()> {
        fs::remove_dir_all(part.path(&self.data_directory(node)))
    }

    /// Returns a client of `namespace` that calls only these nodes.
    fn connect(&self, nodes: &[u64], namespace: &str) -> Result<Client, Error> {
        let options = self.client_options().namespace(namespace).follow_leader(false).retry_deadline(RETRY_DEADLINE);
        Client::connect_with(nodes.iter().map(|node| self.client_address(*node)), options)
    }
}
