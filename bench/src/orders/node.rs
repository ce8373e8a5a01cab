//! A single node that keeps its backlog of orders from one measurement to the next.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, QueueSettings};
use dwell_local_cluster::LocalNode;

use super::backlog::{Backlog, PATIENCE};
use super::order::QUEUE;
use super::slow_disk::SlowDisk;
use crate::files::{Files, STATE_DIRECTORY};
use crate::namespaces::fixture::{Fixture, Leaders, process};
use crate::quiet::wait_until_idle;
use crate::results::Outcome;
use crate::usage::Usage;
use crate::workloads::MIB;

/// A node and the orders in it.
pub struct Node {
    /// The orders.
    pub backlog: Backlog,
    fixture: Fixture,
}

impl Node {
    /// Starts a node with an empty queue, for a backlog of `pending` orders.
    pub async fn create(dwell: &Path, pending: u64, settings: &[(&str, String)]) -> anyhow::Result<Node> {
        // The scrubber would start a minute after each restart, and so affect only the slower build.
        let mut environment = vec![("DWELL_SCRUB_INTERVAL_MS", "0".to_owned())];
        environment.extend_from_slice(settings);

        let fixture = Fixture::start_with(dwell, 1, Leaders::Chosen, &environment).await?;
        fixture.client.declare_queue(QUEUE, QueueSettings::default()).await?;
        Ok(Node { backlog: Backlog::new(pending), fixture })
    }

    /// Fills the backlog for the first time, and returns what that cost.
    pub async fn fill(&self) -> anyhow::Result<Outcome> {
        let began = Instant::now();
        self.backlog.fill(&self.client()?).await?;
        let seconds = began.elapsed().as_secs_f64();
        self.settle().await?;

        let messages = self.backlog.size() as f64;
        let usage = self.usage()?;
        let mut outcome = Outcome::default();
        outcome.set("fill_messages_per_second", messages / seconds);
        outcome.set("server_cpu_us_per_message", usage.cpu_seconds * 1e6 / messages);
        outcome.set("memory_peak_mib", usage.peak_bytes as f64 / MIB);
        outcome.set("written_bytes_per_message", usage.write_call_bytes as f64 / messages);
        outcome.set("disk_bytes_per_message", Files::list(&self.state_directory()?)?.bytes() as f64 / messages);
        Ok(outcome)
    }

    /// Starts the stopped node. Returns the number of seconds until it served the expected backlog.
    pub async fn start(&self, slow_disk: Option<&SlowDisk>) -> anyhow::Result<f64> {
        let began = Instant::now();
        self.server()?.start_with(slow_disk.map(SlowDisk::variable).as_slice())?;
        self.fixture.cluster.wait_ready(PATIENCE).await?;
        self.backlog.check(&self.client()?).await?;
        let seconds = began.elapsed().as_secs_f64();

        if slow_disk.is_some() {
            SlowDisk::check_loaded(process(self.server()?)?)?;
        }
        Ok(seconds)
    }

    /// Kills the node.
    pub async fn kill(&self) -> anyhow::Result<()> {
        Ok(self.server()?.kill().await?)
    }

    /// Stops the node with a full backlog, nothing to replay and nothing to compact.
    pub async fn park(&self) -> anyhow::Result<()> {
        self.backlog.fill(&self.client()?).await?;
        self.settle().await?;
        Ok(self.server()?.stop().await?)
    }

    /// Flushes the state, and waits for the compactions that follow.
    pub async fn settle(&self) -> anyhow::Result<()> {
        self.snapshot().await?;
        self.wait_until_idle().await?;
        // The first snapshot keeps the files that the compactions have replaced.
        self.snapshot().await
    }

    /// Takes a snapshot, which flushes the state.
    pub async fn snapshot(&self) -> anyhow::Result<()> {
        self.fixture.client.create_snapshot(&self.server()?.client_address()).await?;
        Ok(())
    }

    /// Waits until the node has no background work.
    pub async fn wait_until_idle(&self) -> anyhow::Result<()> {
        let idle_since = wait_until_idle(PATIENCE.as_secs(), || self.fixture.usage()).await?;
        idle_since.map(drop).with_context(|| format!("the node is still busy after {PATIENCE:?}"))
    }

    /// Returns the resource usage since the node last started.
    pub fn usage(&self) -> anyhow::Result<Usage> {
        Usage::for_process_tree(process(self.server()?)?)
    }

    /// Returns the directory of the state store and its snapshots.
    pub fn state_directory(&self) -> anyhow::Result<PathBuf> {
        Ok(self.server()?.data_directory().join(STATE_DIRECTORY))
    }

    /// Returns a client with its own connection.
    pub fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect_with(self.addresses(), patient_options())?)
    }

    /// Returns the node's client address, in the form that clients take.
    pub fn addresses(&self) -> Vec<String> {
        self.fixture.cluster.client_addresses()
    }

    fn server(&self) -> anyhow::Result<&LocalNode> {
        Ok(self.fixture.cluster.node(1)?)
    }
}

/// Returns the options of a client that never gives up on a slow node.
pub fn patient_options() -> ClientOptions {
    let options = ClientOptions::default().retry_deadline(PATIENCE).connect_timeout(PATIENCE);
    options.attempt_timeout(PATIENCE).heartbeat_timeout(PATIENCE)
}
