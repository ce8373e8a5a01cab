//! A node that leads the cluster and many namespaces is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use dwell_client::{Client, Error, PublishMessage};
use futures::future::try_join_all;
use tokio::task::JoinSet;

use super::scene::{Leaders, QUEUE, Scene};
use super::table::Figures;
use crate::report::Summary;

/// Between the messages of a busy namespace: too short for it to rest.
const BUSY_INTERVAL: Duration = Duration::from_millis(200);
const BUSY_BEFORE: Duration = Duration::from_secs(2);

/// How long after the kill each namespace confirms a message that is published when the node is gone.
pub async fn measure(dwell: &Path, namespaces: u32, is_busy: bool) -> anyhow::Result<Figures> {
    let mut scene = Scene::start(dwell, 3, Leaders::Chosen).await?;
    scene.create(namespaces).await?;
    let victim = scene.client.leader_status().await?.node_id;
    scene.lead(&[victim]).await?;
    try_join_all(scene.namespaces.iter().map(publish)).await?;
    let led = scene.leaders().await?.iter().filter(|leader| **leader == victim).count();
    anyhow::ensure!(led == scene.namespaces.len(), "node {victim} has kept only {led} of its leaders");

    let mut busy = JoinSet::new();
    if is_busy {
        for (number, namespace) in (0..).zip(&scene.namespaces) {
            busy.spawn(keep_busy(namespace.clone(), BUSY_INTERVAL * number / namespaces));
        }
        tokio::time::sleep(BUSY_BEFORE).await;
    } else {
        scene.rest(namespaces).await?;
    }

    let killed = Instant::now();
    scene.cluster.node(victim)?.kill().await?;
    let wait = async |namespace| publish(namespace).await.map(|()| killed.elapsed().as_secs_f64() * 1000.0);
    let waits = try_join_all(scene.namespaces.iter().map(wait)).await?;
    if let Some(ended) = busy.try_join_next() {
        ended?.context("a busy namespace did not take a message")?;
    }
    let waits = Summary::of(waits.into_iter()).context("there is no namespace")?;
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
