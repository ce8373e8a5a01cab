//! Disks that another program's file has filled beyond the watermark.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dwell_client::{Client, ClientOptions, Error, MutationOutcome, PublishMessage, QueueSettings, Target};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;

use super::interface::{Choice, ClusterView, Evidence, Nemesis, list};
use super::storage::disk;
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::node_id::NodeId;

const QUEUE: &str = "low-disk";
const RECALLED: &str = "recalled";
/// How long a publish is retried before it counts as rejected.
const REJECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of publishes that may time out before one must be rejected.
const REJECTION_ATTEMPTS: u32 = 10;
/// How long the nodes may take to notice that their disks are low.
const WATERMARK_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A nemesis that fills one follower's disk. The others must keep confirming publishes.
#[derive(Default)]
pub(super) struct LowFollower {
    nodes: Vec<NodeId>,
}

impl Nemesis for LowFollower {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let followers = view.members.iter().copied().filter(|node| Some(*node) != view.leader);
        self.nodes = followers.choose(random).into_iter().collect();
        Choice::new(format!("the disk of {} is beyond the watermark", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move { fill(cluster, &self.nodes) }.boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let evidence = watermark_reached(cluster, &self.nodes).await;
            empty(cluster, &self.nodes)?;
            Ok(evidence)
        }
        .boxed()
    }
}

/// A nemesis that fills every disk. Publishes must be rejected, and everything that frees space must work.
#[derive(Default)]
pub(super) struct AllLow {
    nodes: Vec<NodeId>,
    exits_before: u32,
}

impl Nemesis for AllLow {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        self.nodes = view.members.clone();
        Choice::new("every disk is beyond the watermark", self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let message = || PublishMessage::new(QUEUE, "one");
            cluster.workload_client().declare_queue(QUEUE, QueueSettings::default()).await?;
            let delayed = message().message_id(RECALLED).delay(Duration::from_secs(3600));
            cluster.workload_client().publish(vec![message(), delayed]).await?;
            self.exits_before = exits(cluster);
            fill(cluster, &self.nodes)
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let options = ClientOptions::default().retry_deadline(REJECTION_TIMEOUT).namespace(cluster.namespace());
            let publisher = Client::connect_with(cluster.client_addresses(), options)?;
            let evidence = watermark_reached(cluster, &self.nodes).await;
            let check = async {
                expect_rejection(&publisher).await?;
                free_space(&cluster.workload_client()).await?;
                ensure!(exits(cluster) == self.exits_before, "a node exited");
                Ok(())
            };
            let check = check.await;
            empty(cluster, &self.nodes)?;
            Ok(evidence.requiring(check))
        }
        .boxed()
    }
}

/// Waits until each of `nodes` reports a watermark in its status.
async fn watermark_reached(cluster: &Cluster, nodes: &[NodeId]) -> Evidence {
    let waiting = async {
        loop {
            let statuses = cluster.system_views().await.into_iter().filter_map(|view| view.status);
            let low: Vec<NodeId> = statuses.filter(|it| !it.exhausted.is_empty()).map(|it| it.node_id).collect();
            if nodes.iter().all(|node| low.contains(node)) {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let seen = !nodes.is_empty() && tokio::time::timeout(WATERMARK_TIMEOUT, waiting).await.is_ok();
    Evidence::new(seen, format!("the watermark was reported by {}: {seen}", list(nodes)))
}

async fn expect_rejection(publisher: &Client) -> anyhow::Result<()> {
    for _ in 0..REJECTION_ATTEMPTS {
        match publisher.publish_one(PublishMessage::new(QUEUE, "one")).await {
            Err(Error::ResourceExhausted(_)) => return Ok(()),
            // The short deadline may pass during a change of leader, or while a retry is in flight.
            Err(Error::Timeout { .. } | Error::Unavailable { .. }) => {}
            Err(error) => bail!("a publish failed for another reason: {error}"),
            Ok(_) => bail!("a publish was accepted"),
        }
    }
    bail!("{REJECTION_ATTEMPTS} publishes timed out instead of being rejected")
}

async fn free_space(client: &Client) -> anyhow::Result<()> {
    let received = client.receive(QUEUE, 1, Duration::from_secs(5)).await.context("cannot receive")?;
    received.first().context("nothing was delivered")?.ack().await.context("cannot acknowledge")?;
    let outcome = client.recall(Target::message_id(QUEUE, RECALLED)).await.context("cannot recall")?.outcome();
    ensure!(outcome == MutationOutcome::Done, "the recall had the outcome {outcome:?}");
    client.delete_queue(QUEUE, false, false).await.map(drop).context("cannot delete a queue")
}

fn exits(cluster: &Cluster) -> u32 {
    cluster.exits().values().sum()
}

fn fill(cluster: &Cluster, nodes: &[NodeId]) -> Result<(), HarnessError> {
    nodes.iter().try_for_each(|id| disk(cluster.node(*id)?)?.lock().fill_beyond_watermark())
}

fn empty(cluster: &Cluster, nodes: &[NodeId]) -> Result<(), HarnessError> {
    nodes.iter().try_for_each(|id| disk(cluster.node(*id)?)?.lock().empty())
}
