//! Describes a broker build under test.

use std::path::PathBuf;

use crate::assignment::Kind;
use crate::systems::network::Network;
use crate::systems::{Cluster, Programs, nats};

/// A broker build under test.
#[derive(Debug, Clone)]
pub struct Contestant {
    /// The name used in the results.
    pub label: String,
    /// The kind of broker.
    pub kind: Kind,
    /// The paths of the broker executables.
    pub programs: Programs,
    /// The number of servers. Only Dwell supports fewer than three.
    pub nodes: usize,
}

impl Contestant {
    /// Returns whether the broker supports per-message delays.
    pub fn has_delays(&self) -> bool {
        self.kind != Kind::Nats || !nats::lacks_schedules(&self.programs.nats)
    }

    /// Starts a cluster on loopback, in a subdirectory of `directory`.
    pub async fn start(&self, directory: &std::path::Path) -> anyhow::Result<Cluster> {
        self.start_in(directory, Network::Loopback).await
    }

    /// Starts a cluster on the given network.
    pub async fn start_in(&self, directory: &std::path::Path, network: Network) -> anyhow::Result<Cluster> {
        let directory: PathBuf = directory.join(&self.label);
        Cluster::start(self.kind, self.nodes, &self.programs, &directory, network).await
    }
}
