//! Measures failover time after killing a node that is both the cluster leader and the leader of many namespaces.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::{Client, Error, PublishMessage};
use futures::future::try_join_all;
use tokio::task::JoinSet;

use super::fixture::{Fixture, Leaders, QUEUE};
use super::table::Measurements;
use crate::report::Summary;

/// The interval between publishes to a busy namespace. It is short enough to keep the namespace from hibernating.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const BUSY_BEFORE: Duration = Duration::from_secs(2);

/// Kills the leader, publishes to every namespace, and measures how long after the failure each publish is confirmed.
pub async fn measure(dwell: &Path, namespaces: u32, is_busy: bool) -> anyhow::Result<Measurements> {
    let mut fixture = Fixture::start(dwell, 3, Leaders::Chosen).await?;
    fixture.create(namespaces).await?;
    let victim = fixture.client.leader_status().await?.node_id;
    fixture.lead(&[victim]).await?;
    try_join_all(fixture.namespaces.iter().map(publish)).await?;
    let led = fixture.leaders().await?.iter().filter(|leader| **leader == victim).count();
    anyhow::ensure!(led == fixture.namespaces.len(), "node {victim} leads only {led} of {namespaces} namespaces");

    let mut busy = JoinSet::new();
    if is_busy {
        for (number, namespace) in (0..).zip(&fixture.namespaces) {
            busy.spawn(keep_busy(namespace.clone(), BUSY_INTERVAL * number / namespaces));
        }
        tokio::time::sleep(BUSY_BEFORE).await;
    } else {
        fixture.rest(namespaces).await?;
    }

    let killed = Instant::now();
    fixture.cluster.node(victim)?.kill().await?;
    let wait = async |namespace| publish(namespace).await.map(|()| killed.elapsed().as_secs_f64() * 1000.0);
    let waits = try_join_all(fixture.namespaces.iter().map(wait)).await?;
    if let Some(ended) = busy.try_join_next() {
        ended?.context("a publish to a busy namespace failed")?;
    }
    let waits = Summary::of(waits.into_iter()).context("no namespaces were created")?;
    Ok(vec![("until a confirm, median, ms", waits.median), ("until a confirm, longest, ms", waits.largest)])
}

async fn publish(namespace: &Client) -> Result<(), Error> {
    namespace.publish_one(PublishMessage::new(QUEUE, "a message")).await.map(drop)
}

async fn keep_busy(namespace: Client, offset: Duration) -> Result<(), Error> {
    tokio::time::sleep(offset).await;
    loop {
        publish(&namespace).await?;
        tokio::time::sleep(BUSY_INTERVAL).await;
    }
}
