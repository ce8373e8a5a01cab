//! Runs scripted failure scenarios on the simulated cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

use anyhow::Context as _;
use dwell_client::ClientOptions;
use dwell_jepsen::scenarios::{Part, Scenario, Testbed};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::sync::{mpsc, oneshot};

use crate::network::SimulatedNetwork;
use crate::node::{SNAPSHOT_LOG_ENTRIES_KEPT, SimulatedNode, host_name, member};
use crate::world::{Action, Request, World};

/// The probability that a run ends with a scripted failure scenario. Applies only to runs that have no other fault
/// planned for the end.
const SCENARIO_PROBABILITY: f64 = 0.125;

/// Randomly chooses the scripted failure scenario, if any, that ends the run.
pub fn draw_scenario(random: &mut StdRng) -> Option<Scenario> {
    let mut possible = Scenario::CLASSES.concat();
    possible.retain(|scenario| !scenario.needs_log_files());
    possible.choose(random).copied().filter(|_| random.random_bool(SCENARIO_PROBABILITY))
}

/// A handle that lets test code inside the simulation control the simulated nodes.
#[derive(Clone)]
pub struct SimulatedTestbed {
    nodes: BTreeMap<u64, SimulatedNode>,
    requests: mpsc::UnboundedSender<Request>,
}

impl SimulatedTestbed {
    /// Creates a testbed with all nodes of `world`.
    pub fn new(world: &World<'_>) -> SimulatedTestbed {
        let nodes = world.nodes().map(|node| (node.id, node.clone())).collect();
        SimulatedTestbed { nodes, requests: world.requests() }
    }

    /// Restricts the testbed to the nodes in `members`.
    pub fn with_members(mut self, members: &[u64]) -> SimulatedTestbed {
        self.nodes.retain(|id, _| members.contains(id));
        self
    }

    async fn request(&self, node: u64, action: Action) -> anyhow::Result<()> {
        let (done, is_done) = oneshot::channel();
        self.requests.send(Request { node, action, done })?;
        is_done.await.context("the simulation has ended")
    }
}

impl Testbed for SimulatedTestbed {
    fn members(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    fn client_address(&self, node: u64) -> String {
        member(node).client_address
    }

    fn client_options(&self) -> ClientOptions {
        ClientOptions::default().transport(SimulatedNetwork)
    }

    fn data_directory(&self, node: u64) -> PathBuf {
        self.nodes[&node].directory.clone()
    }

    fn log_entries_kept(&self) -> u64 {
        SNAPSHOT_LOG_ENTRIES_KEPT
    }

    fn exits(&self) -> u32 {
        self.nodes.values().map(SimulatedNode::exits).sum()
    }

    async fn kill(&self, node: u64) -> anyhow::Result<()> {
        self.request(node, Action::Kill).await
    }

    async fn shut_down(&self, node: u64) -> anyhow::Result<()> {
        self.request(node, Action::ShutDown).await
    }

    async fn start(&self, node: u64) -> anyhow::Result<()> {
        self.request(node, Action::Start).await
    }

    fn set_partitioned(&self, node: u64, is_partitioned: bool) {
        let change = if is_partitioned { turmoil::hold } else { turmoil::release };
        self.nodes.keys().filter(|other| **other != node).for_each(|other| change(host_name(node), host_name(*other)));
    }

    fn remove(&self, node: u64, part: Part) -> io::Result<()> {
        match part {
            Part::Log => self.nodes[&node].disk.lose_log(),
            Part::Votes => self.nodes[&node].disk.lose_votes(),
            Part::Groups | Part::Group(_) => fs::remove_dir_all(part.path(&self.data_directory(node)))?,
        }
        Ok(())
    }
}
