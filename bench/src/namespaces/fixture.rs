//! The local cluster that the namespace, console and backup benchmarks run against.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, NamespaceSettings, QueueSettings};
use dwell_load::{Consume, DwellDriver, LoadReport, LoadSpec, Prepared, Produce};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode};
use futures::{StreamExt as _, TryStreamExt as _};
use tempfile::TempDir;

use super::quota::Quota;
use crate::usage::Usage;
use crate::workloads::{CREDIT, TIMEOUT_SECONDS};

/// The queue that is declared in every namespace.
pub const QUEUE: &str = "queue-0";
/// The number of namespaces to create concurrently.
const CREATING: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The placement policy for namespace leaders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Leaders {
    /// The cluster balances leaders automatically, as it does by default.
    Balanced,
    /// The benchmark assigns leaders with [`Fixture::lead`].
    Chosen,
}

/// A running cluster with namespaces.
///
/// Field order matters: the nodes must stop before their cgroups and files are removed.
pub struct Fixture {
    /// The nodes.
    pub cluster: LocalCluster,
    /// A client for the `default` namespace.
    pub client: Client,
    /// A client for each created namespace.
    pub namespaces: Vec<Client>,
    quotas: Vec<Quota>,
    _directory: TempDir,
}

impl Fixture {
    /// Starts a cluster with the given number of nodes.
    pub async fn start(dwell: &Path, nodes: usize, leaders: Leaders) -> anyhow::Result<Fixture> {
        Fixture::start_with(dwell, nodes, leaders, &[]).await
    }

    /// Like [`Fixture::start`], with additional environment variables for every node.
    pub async fn start_with(
        dwell: &Path,
        nodes: usize,
        leaders: Leaders,
        environment: &[(&str, String)],
    ) -> anyhow::Result<Fixture> {
        let directory = tempfile::tempdir()?;
        let mut options = LocalClusterOptions::new(dwell, nodes, directory.path())
            .with_environment("DWELL_BALANCE_LEADERS", (leaders == Leaders::Balanced).to_string());
        options.environment.extend(environment.iter().map(|(name, value)| (name.into(), value.into())));
        let cluster = LocalCluster::start(LocalClusterOptions { api: true, ..options }).await?;
        let client = Client::connect(cluster.client_addresses())?;
        // Wait until all nodes are reachable, because the cluster places namespaces only on reachable nodes.
        until("all nodes are reachable", async || {
            Ok(client.placement().await?.nodes.iter().all(|node| node.reachable))
        })
        .await?;
        Ok(Fixture { cluster, client, namespaces: Vec::new(), quotas: Vec::new(), _directory: directory })
    }

    /// Creates `count` namespaces, each with three replicas and the queue [`QUEUE`].
    pub async fn create(&mut self, count: u32) -> anyhow::Result<()> {
        let create = async |number| {
            let name = format!("tenant-{number}");
            self.client.create_namespace(&name, NamespaceSettings::default().replicas(3)).await?;
            let within = self.client.with_namespace(name);
            within.declare_queue(QUEUE, QueueSettings::default()).await?;
            anyhow::Ok(within)
        };
        self.namespaces = futures::stream::iter(0..count).map(create).buffered(CREATING).try_collect().await?;
        Ok(())
    }

    /// Distributes the namespace leaders across `nodes` in round-robin order.
    pub async fn lead(&self, nodes: &[u64]) -> anyhow::Result<()> {
        for (namespace, node) in self.namespaces.iter().zip(nodes.iter().cycle()) {
            until("leadership is transferred", async || Ok(namespace.transfer_leader(Some(*node)).await? == *node))
                .await?;
        }
        Ok(())
    }

    /// Returns the ID of each namespace's leader, as reported by that leader.
    pub async fn leaders(&self) -> anyhow::Result<Vec<u64>> {
        let mut leaders = Vec::new();
        for namespace in &self.namespaces {
            leaders.push(namespace.leader_status().await?.node_id);
        }
        Ok(leaders)
    }

    /// Limits each node to a CPU quota of `cores`.
    pub fn limit(&mut self, cores: f64) -> anyhow::Result<()> {
        for node in self.cluster.nodes() {
            self.quotas.push(Quota::impose(process(node)?, cores)?);
        }
        Ok(())
    }

    /// Returns each node's resource usage so far.
    pub fn usage(&self) -> anyhow::Result<Vec<Usage>> {
        self.cluster.nodes().iter().map(|node| Usage::for_process_tree(process(node)?)).collect()
    }

    /// Returns the sum of a metric across all nodes.
    pub async fn total(&self, name: &str) -> anyhow::Result<f64> {
        let mut total = 0.0;
        for node in self.cluster.nodes() {
            let (_, text) = node.http_get("/metrics").await?;
            let values: BTreeMap<_, _> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
            total += values
                .get(name)
                .with_context(|| format!("node {} has no metric `{name}`", node.id()))?
                .parse::<f64>()?;
        }
        Ok(total)
    }

    /// Waits until every replica of every namespace is hibernating. `namespaces` is the number of namespaces.
    pub async fn rest(&self, namespaces: u32) -> anyhow::Result<()> {
        let replicas = 3.0 * f64::from(namespaces);
        until("all replicas hibernate", async || Ok(self.total("dwell_replicas_hibernated").await? >= replicas)).await
    }

    /// Opens the connections for a load test on one queue. Also attaches a consumer if `is_consumed` is set.
    pub async fn load(
        &self,
        namespace: &Client,
        queue: &str,
        produce: Produce,
        is_consumed: bool,
    ) -> anyhow::Result<Prepared> {
        let consume =
            Consume { consumers: 1, credit: CREDIT, expect: Vec::new(), drain_timeout_seconds: TIMEOUT_SECONDS };
        let produce = Some(produce);
        let consume = is_consumed.then_some(consume);
        let options = ClientOptions::default().namespace(namespace.namespace());
        let spec = LoadSpec { run: rand::random(), queues: vec![queue.to_owned()], produce, consume };
        DwellDriver::new(self.cluster.client_addresses(), options)?.prepare(spec).await
    }
}

/// Runs a load test and returns its report.
///
/// # Errors
/// Fails if a publish fails, or if a message is lost or delivered early.
pub async fn make(load: Prepared) -> anyhow::Result<LoadReport> {
    let report = load.execute().await?.close().await?;
    report.check()?;
    anyhow::ensure!(report.failed == 0, "{} publishes failed", report.failed);
    Ok(report)
}

/// Returns the process ID of a node.
pub fn process(node: &LocalNode) -> anyhow::Result<u32> {
    node.process_id().with_context(|| format!("a node has exited\n{}", node.log_tail()))
}

/// Polls until `condition` returns true. `what` describes the condition in error messages.
pub async fn until(what: &str, condition: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let began = Instant::now();
    while !condition().await.with_context(|| format!("waiting until {what}"))? {
        anyhow::ensure!(began.elapsed() < TIMEOUT, "timed out after {TIMEOUT:?} waiting until {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
