//! The systems under test. Each runs as local servers in temporary directories.

mod interface;
mod dwell;
pub mod nats;
pub mod network;
pub mod process;
mod rabbitmq;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;

use self::dwell::Protocol;
pub use self::interface::{NODES, READY_TIMEOUT, System};
use self::interface::{POLL_INTERVAL, until};
use self::network::Network;
use self::process::Server;
use crate::assignment::Kind;
use crate::usage::{Usage, reset_peak};

/// The paths to the broker executables.
#[derive(Debug, Clone)]
pub struct Programs {
    /// The `dwell` binary.
    pub dwell: PathBuf,
    /// The directory that contains the RabbitMQ scripts.
    pub rabbitmq: PathBuf,
    /// The `nats-server` binary.
    pub nats: PathBuf,
}

/// A running cluster. The servers are killed on drop.
pub struct Cluster {
    /// The broker that the cluster runs.
    pub kind: Kind,
    servers: Vec<Option<Server>>,
    system: Box<dyn System>,
    directory: PathBuf,
    network: Network,
}

impl Cluster {
    /// Starts the servers and waits until they are ready. `nodes` must be [`NODES`] for systems other than Dwell.
    pub async fn start(
        kind: Kind,
        nodes: usize,
        programs: &Programs,
        directory: &Path,
        network: Network,
    ) -> anyhow::Result<Cluster> {
        let directory = directory.to_owned();
        std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let system: Box<dyn System> = match kind {
            Kind::Dwell => Box::new(dwell::Dwell::new(&programs.dwell, nodes, &directory, &network, Protocol::Grpc)?),
            Kind::DwellAmqp | Kind::DwellAmqp1 => {
                Box::new(dwell::Dwell::new(&programs.dwell, nodes, &directory, &network, Protocol::Amqp)?)
            }
            Kind::RabbitMq | Kind::RabbitMqAmqp1 => {
                Box::new(rabbitmq::RabbitMq::new(&programs.rabbitmq, &directory, &network)?)
            }
            Kind::Nats => Box::new(nats::Nats::new(&programs.nats, &directory, &network)?),
        };
        let servers = (0..nodes).map(|_| None).collect();
        let mut cluster = Cluster { kind, servers, system, directory, network };
        let formed = cluster.form().await;
        let logs = cluster.directory.display();
        formed.with_context(|| format!("{} failed to start; its logs are in {logs}", kind.name()))?;
        Ok(cluster)
    }

    async fn form(&mut self) -> anyhow::Result<()> {
        for node in 0..self.nodes() {
            self.start_node(node)?;
            if self.system.starts_sequentially() {
                self.wait_node_serving(node, READY_TIMEOUT).await?;
            }
        }
        self.wait_serving(READY_TIMEOUT).await?;
        self.system.formed().await
    }

    fn start_node(&mut self, node: usize) -> anyhow::Result<()> {
        let log = self.directory.join(format!("node-{}.log", node + 1));
        let command = self.network.inside(node, self.system.command(node)?);
        self.servers[node] = Some(Server::start(command, &log)?);
        Ok(())
    }

    /// Returns the number of servers, including those that are not running.
    pub fn nodes(&self) -> usize {
        self.servers.len()
    }

    /// Returns the directory that contains the files of all servers.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the address of every node's Prometheus endpoint, or none for systems other than Dwell.
    pub fn metrics_addresses(&self) -> Vec<String> {
        self.system.metrics_addresses()
    }

    /// Returns the system's version and settings, for the report.
    pub fn settings(&self) -> Vec<(String, String)> {
        self.system.settings().into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Returns the client address of every node, as `host:port`.
    pub fn addresses(&self) -> Vec<String> {
        (0..self.nodes()).map(|node| self.system.address(node)).collect()
    }

    /// Returns the client addresses of all nodes except the node at index `without`.
    pub fn addresses_without(&self, without: usize) -> Vec<String> {
        (0..self.nodes()).filter(|node| *node != without).map(|node| self.system.address(node)).collect()
    }

    /// Returns the index of the node that leads `queue`, waiting for a leader if necessary.
    pub async fn leader(&self, queue: &str) -> anyhow::Result<usize> {
        let began = std::time::Instant::now();
        loop {
            match self.system.leader(queue).await {
                Ok(leader) => return Ok(leader),
                Err(error) if began.elapsed() > READY_TIMEOUT => return Err(error),
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Returns the resource usage of each running server so far.
    pub fn usages(&self) -> anyhow::Result<Vec<Usage>> {
        self.servers.iter().flatten().map(|server| Usage::for_process_tree(server.process_id())).collect()
    }

    /// Returns the combined resource usage of all running servers so far.
    pub fn usage(&self) -> anyhow::Result<Usage> {
        let mut total = Usage::default();
        self.usages()?.iter().for_each(|usage| total.add(usage));
        Ok(total)
    }

    /// Returns the highest peak memory of any server, in bytes, and resets each server's peak to its current usage.
    pub fn take_peak_bytes(&self) -> anyhow::Result<u64> {
        let peak_bytes = self.usages()?.iter().map(|usage| usage.peak_bytes).max().unwrap_or(0);
        self.servers.iter().flatten().try_for_each(|server| reset_peak(server.process_id()))?;
        Ok(peak_bytes)
    }

    /// Kills a server to simulate a crash.
    pub fn kill(&mut self, node: usize) {
        drop(self.servers[node].take());
    }

    /// Kills all servers simultaneously.
    pub fn kill_all(&mut self) {
        self.servers.iter().flatten().for_each(Server::send_kill);
        (0..self.nodes()).for_each(|node| self.kill(node));
    }

    /// Starts the servers that are not running, without waiting for them to become ready.
    pub fn start_missing(&mut self) -> anyhow::Result<()> {
        for node in 0..self.nodes() {
            if self.servers[node].is_none() {
                self.start_node(node)?;
            }
        }
        Ok(())
    }

    /// Waits until all servers are ready.
    pub async fn wait_serving(&self, timeout: Duration) -> anyhow::Result<()> {
        for node in 0..self.nodes() {
            self.wait_node_serving(node, timeout).await?;
        }
        Ok(())
    }

    /// Waits until the given node is ready.
    pub async fn wait_node_serving(&self, node: usize, timeout: Duration) -> anyhow::Result<()> {
        until(timeout, || self.system.serves(node)).await.with_context(|| format!("node {} is not ready", node + 1))
    }

    /// Suspends or resumes a server.
    pub fn set_frozen(&self, node: usize, frozen: bool) -> anyhow::Result<()> {
        let server = self.servers[node].as_ref().context("the server is not running")?;
        server.set_frozen(frozen)
    }

    /// Isolates a server from its peers and clients if `cut` is true, and reconnects it otherwise.
    pub fn set_cut(&self, node: usize, cut: bool) -> anyhow::Result<()> {
        self.network.set_cut(node, cut)
    }

    /// Kills the servers, waits for them to exit, and deletes their data.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.kill_all();
        std::fs::remove_dir_all(&self.directory).with_context(|| format!("cannot delete {}", self.directory.display()))
    }
}
