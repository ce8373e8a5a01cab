//! The interface between scenarios and a real or simulated cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use dwell_client::{Client, ClientOptions, Error};

/// The client's retry deadline. It is short because the scenarios have their own retry loops.
const RETRY_DEADLINE: Duration = Duration::from_secs(15);

/// A subdirectory of a node's data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The Raft log, which all Raft groups on the node share.
    Log,
    /// The `votes` directory, which holds a redundant copy of the node's Raft votes.
    Votes,
    /// The state stores and snapshots of all Raft groups.
    Groups,
    /// The state store and snapshots of the Raft group with this ID.
    Group(u64),
}

impl Part {
    /// Returns the path of this subdirectory within `data_directory`.
    pub fn path(self, data_directory: &Path) -> PathBuf {
        match self {
            Part::Log => data_directory.join("log"),
            Part::Votes => data_directory.join("votes"),
            Part::Groups => data_directory.join("groups"),
            Part::Group(id) => data_directory.join("groups").join(id.to_string()),
        }
    }
}

/// A test cluster whose processes, network and files can be controlled by a scenario.
pub trait Testbed {
    /// Returns the IDs of the members.
    fn members(&self) -> Vec<u64>;

    /// Returns the address at which a node serves clients.
    fn client_address(&self, node: u64) -> String;

    /// Returns the options that clients need to reach the nodes.
    fn client_options(&self) -> ClientOptions;

    /// Returns a node's data directory.
    fn data_directory(&self, node: u64) -> PathBuf;

    /// Returns the number of log entries that a node retains even though a snapshot already covers them.
    fn log_entries_kept(&self) -> u64;

    /// Returns the total number of unexpected exits of all members.
    fn exits(&self) -> u32;

    /// Kills a node. The node stays down until it is explicitly restarted.
    fn kill(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Stops a node gracefully, so that it flushes its state stores to disk.
    fn shut_down(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Starts a node that is down, without waiting for it to become ready.
    fn start(&self, node: u64) -> impl Future<Output = anyhow::Result<()>>;

    /// Cuts or restores the links between a node and the other members. Clients still reach the node.
    fn set_partitioned(&self, node: u64, is_partitioned: bool);

    /// Deletes a subdirectory from a node's data directory. The node must be stopped.
    fn remove(&self, node: u64, part: Part) -> io::Result<()> {
        fs::remove_dir_all(part.path(&self.data_directory(node)))
    }

    /// Returns a client for `namespace` that connects only to the given nodes.
    fn connect(&self, nodes: &[u64], namespace: &str) -> Result<Client, Error> {
        let options = self.client_options().namespace(namespace).follow_leader(false).retry_deadline(RETRY_DEADLINE);
        Client::connect_with(nodes.iter().map(|node| self.client_address(*node)), options)
    }
}
