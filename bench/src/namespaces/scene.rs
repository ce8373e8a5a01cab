//! A cluster with namespaces, and what is asked of it.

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
use crate::workloads::{CREDIT, PATIENCE_SECONDS};

/// Every namespace has it.
pub const QUEUE: &str = "queue-0";
/// Namespaces that are made at a time.
const CREATING: usize = 8;
const PATIENCE: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// Who says where namespaces are led.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Leaders {
    /// The nodes, as they do by default.
    Balanced,
    /// [`Scene::lead`].
    Chosen,
}

/// Dropping it ends the nodes, then removes their cgroups and their files: the fields are in that order.
pub struct Scene {
    /// The nodes.
    pub cluster: LocalCluster,
    /// Of `default`.
    pub client: Client,
    /// A client of each namespace that was made.
    pub namespaces: Vec<Client>,
    quotas: Vec<Quota>,
    _directory: TempDir,
}

impl Scene {
    /// Starts so many nodes.
    pub async fn start(dwell: &Path, nodes: usize, leaders: Leaders) -> anyhow::Result<Scene> {
        let directory = tempfile::tempdir()?;
        let options = LocalClusterOptions::new(dwell, nodes, directory.path())
            .with_environment("DWELL_BALANCE_LEADERS", (leaders == Leaders::Balanced).to_string());
        let cluster = LocalCluster::start(options).await?;
        let client = Client::connect(cluster.client_addresses())?;
        // A namespace is placed on the nodes that have been heard of.
        until("all nodes answer", async || Ok(client.placement().await?.nodes.iter().all(|node| node.answers))).await?;
        Ok(Scene { cluster, client, namespaces: Vec::new(), quotas: Vec::new(), _directory: directory })
    }

    /// Makes namespaces of three replicas, each with [`QUEUE`].
    pub async fn create(&mut self, count: u32) -> anyhow::Result<()> {
        let create = async |number| {
            let name = format!("tenant-{number}");
            self.client.create_namespace(&name, NamespaceSettings::default().replicas(3)).await?;
            let within = self.client.within(name);
            within.declare_queue(QUEUE, QueueSettings::default()).await?;
            anyhow::Ok(within)
        };
        self.namespaces = futures::stream::iter(0..count).map(create).buffered(CREATING).try_collect().await?;
        Ok(())
    }

    /// Has these nodes lead the namespaces, in turn.
    pub async fn lead(&self, nodes: &[u64]) -> anyhow::Result<()> {
        for (namespace, node) in self.namespaces.iter().zip(nodes.iter().cycle()) {
            until("a node leads", async || Ok(namespace.transfer_leader(Some(*node)).await? == *node)).await?;
        }
        Ok(())
    }

    /// The node that leads each namespace, as that node says itself.
    pub async fn leaders(&self) -> anyhow::Result<Vec<u64>> {
        let mut leaders = Vec::new();
        for namespace in &self.namespaces {
            leaders.push(namespace.leader_status().await?.node_id);
        }
        Ok(leaders)
    }

    /// From now on each node has so much of a core.
    pub fn limit(&mut self, cores: f64) -> anyhow::Result<()> {
        for node in self.cluster.nodes() {
            self.quotas.push(Quota::impose(process(node)?, cores)?);
        }
        Ok(())
    }

    /// What each node has used so far.
    pub fn usage(&self) -> anyhow::Result<Vec<Usage>> {
        self.cluster.nodes().iter().map(|node| Usage::of_tree(process(node)?)).collect()
    }

    /// A metric, added up over the nodes.
    pub async fn total(&self, name: &str) -> anyhow::Result<f64> {
        let mut total = 0.0;
        for node in self.cluster.nodes() {
            let (_, text) = node.http_get("/metrics").await?;
            let values: BTreeMap<_, _> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
            total += values.get(name).with_context(|| format!("node {} has no {name}", node.id()))?.parse::<f64>()?;
        }
        Ok(total)
    }

    /// Waits until all replicas of so many namespaces rest.
    pub async fn rest(&self, namespaces: u32) -> anyhow::Result<()> {
        let replicas = 3.0 * f64::from(namespaces);
        until("all replicas rest", async || Ok(self.total("dwell_replicas_resting").await? >= replicas)).await
    }

    /// Opens the connections of a load of one queue, and a consumer if it is to be consumed.
    pub async fn load(
        &self,
        namespace: &Client,
        queue: &str,
        produce: Produce,
        is_consumed: bool,
    ) -> anyhow::Result<Prepared> {
        let consume = Consume { consumers: 1, credit: CREDIT, expect: Vec::new(), patience_seconds: PATIENCE_SECONDS };
        let (produce, consume) = (Some(produce), is_consumed.then_some(consume));
        let options = ClientOptions::default().namespace(namespace.namespace());
        let spec = LoadSpec { run: rand::random(), queues: vec![queue.to_owned()], produce, consume };
        DwellDriver::new(self.cluster.client_addresses(), options)?.prepare(spec).await
    }
}

/// Makes a load. One in which a message fails, is lost or comes early is an error, not a figure.
pub async fn make(load: Prepared) -> anyhow::Result<LoadReport> {
    let report = load.make().await?.close().await?;
    report.check()?;
    anyhow::ensure!(report.failed == 0, "{} publishes failed", report.failed);
    Ok(report)
}

/// The number of a node's process.
pub fn process(node: &LocalNode) -> anyhow::Result<u32> {
    node.process_id().with_context(|| format!("a node has ended\n{}", node.log_tail()))
}

/// Looks again and again until something is so.
pub async fn until(what: &str, is_so: impl AsyncFn() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    let began = Instant::now();
    while !is_so().await.with_context(|| format!("waiting until {what}"))? {
        anyhow::ensure!(began.elapsed() < PATIENCE, "waited in vain for {PATIENCE:?} until {what}");
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}
