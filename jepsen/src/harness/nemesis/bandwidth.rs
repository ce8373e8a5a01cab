//! Slow links, over which a large message must still be confirmed and delivered.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use dwell_client::{Client, PublishMessage, QueueSettings};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use tokio::task::JoinSet;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::network::CLIENTS;

const QUEUE: &str = "slow-link";
/// 20 Mbit/s.
const BYTES_PER_SECOND: u32 = 2_500_000;
/// The time allowed for the message, which shares the link with the workload.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The links to slow down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Clients,
    Peers,
}

pub(super) struct SlowLinks {
    side: Side,
    transfer: JoinSet<anyhow::Result<Duration>>,
}

impl SlowLinks {
    pub(super) fn new(side: Side) -> SlowLinks {
        SlowLinks { side, transfer: JoinSet::new() }
    }

    /// Returns the size of the message. On a client's link, it takes longer than any keepalive timeout. Between nodes,
    /// it must take less than an election timeout.
    fn body_bytes(&self) -> u32 {
        match self.side {
            Side::Clients => 8 << 20,
            Side::Peers => 256 << 10,
        }
    }

    fn limit(&self, cluster: &Cluster, bytes_per_second: Option<u32>) {
        let senders = if self.side == Side::Clients { vec![CLIENTS] } else { cluster.members() };
        for from in senders {
            for to in cluster.members() {
                cluster.network().change(from, to, |rule| rule.bytes_per_second = bytes_per_second);
                cluster.network().change(to, from, |rule| rule.bytes_per_second = bytes_per_second);
            }
        }
    }
}

impl Nemesis for SlowLinks {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        Choice::new(format!("{BYTES_PER_SECOND} bytes per second for {:?}", self.side), view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let client = cluster.connect(cluster.namespace())?;
            client.declare_queue(QUEUE, QueueSettings::default()).await?;
            self.limit(cluster, Some(BYTES_PER_SECOND));
            let transfer = tokio::time::timeout(TIMEOUT, transfer(client, self.body_bytes()));
            self.transfer.spawn(async { transfer.await.context("the message did not arrive")? });
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let took = async { self.transfer.join_next().await.context("no message was sent")?? }.await;
            self.limit(cluster, None);
            let bytes = self.body_bytes();
            let least = Duration::from_secs(bytes.into()) / BYTES_PER_SECOND;
            let evidence = match &took {
                Ok(took) => Evidence::new(*took >= least, format!("a message of {bytes} bytes took {took:.1?}")),
                Err(_) => Evidence::new(true, format!("a message of {bytes} bytes failed on a slow link")),
            };
            Ok(evidence.requiring(took.map(drop)))
        }
        .boxed()
    }
}

/// Publishes and consumes one message, and returns the time that this took.
async fn transfer(client: Client, body_bytes: u32) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let mut body = vec![0; body_bytes as usize];
    rand::fill(&mut body[..]);
    client.publish_one(PublishMessage::new(QUEUE, body.clone())).await?;
    loop {
        if let Some(delivery) = client.receive(QUEUE, 1, Duration::from_secs(1)).await?.first() {
            ensure!(delivery.message.body == body, "the body was altered");
            delivery.ack().await?;
            return Ok(began.elapsed());
        }
    }
}
