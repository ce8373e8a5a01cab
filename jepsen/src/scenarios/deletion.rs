//! Scenarios that delete a namespace while a node is unreachable or a snapshot is in progress.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::ledger::{Ledger, SMALL_BYTES, retry};
use super::testbed::Testbed;

/// How long to keep sending requests to a partitioned node that still hosts a deleted namespace.
const STALE_WINDOW: Duration = Duration::from_secs(3);
/// The number of times to race a deletion against a snapshot.
const ROUNDS: usize = 8;
/// Maximum delay between requesting snapshots and deleting the namespace.
const HEAD_START_MS_MAX: u64 = 20;
/// How long to wait for a snapshot of a namespace that is being deleted.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(1);

/// The reason why a node misses the deletion of a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// The node is down. After it restarts, it is initially reachable by clients but not by other nodes.
    Down,
    /// The node keeps running, and is reachable by clients but not by other nodes.
    Partitioned,
}

/// Tries to delete two namespaces while a node is unreachable. One has its only replica there, and must be left intact.
/// The other has a majority elsewhere, so it is deleted and recreated, and the node must not serve the old one.
pub async fn recreate(testbed: &impl Testbed, name: &str, absence: Absence, random: &mut StdRng) -> anyhow::Result<()> {
    let members = testbed.members();
    let kept_name = format!("{name}-kept");
    let old = Ledger::create(testbed.connect(&members, name)?, if members.len() < 5 { 3 } else { 5 }, random).await?;
    let kept = Ledger::create(testbed.connect(&members, &kept_name)?, 1, random).await?;
    old.publish(20, SMALL_BYTES).await?;
    let lagging = *kept.nodes.first().context("the namespace has no replica")?;
    if absence == Absence::Down {
        testbed.shut_down(lagging).await?;
    }
    testbed.set_partitioned(lagging, true);

    let others: Vec<u64> = members.into_iter().filter(|node| *node != lagging).collect();
    let client = testbed.connect(&others, name)?;
    retry("deleting the namespace", || client.delete_namespace(name)).await?;
    let refused = client.delete_namespace(&kept_name).await;
    ensure!(refused.is_err(), "`{kept_name}` was deleted although node {lagging} could still serve it");
    // Wait until the lagging node is reported as unreachable, so that the new namespace is not placed on it.
    let check_unreachable = || async {
        let nodes = client.placement().await?.nodes;
        ensure!(nodes.iter().all(|node| node.reachable == (node.node_id != lagging)), "{nodes:?}");
        Ok(())
    };
    retry("detecting the unreachable node", check_unreachable).await?;
    let new = Ledger::create(client, 1, random).await?;

    if absence == Absence::Down {
        testbed.start(lagging).await?;
    }
    let isolated = testbed.connect(&[lagging], &kept_name)?;
    retry("publishing to the isolated node's own namespace", || kept.try_publish(&isolated, 5, SMALL_BYTES)).await?;
    let stale = testbed.connect(&[lagging], name)?;
    let publishing = retry("publishing through the lagging node", || new.try_publish(&stale, 5, SMALL_BYTES));
    let reading = async {
        // The read overlaps with the publish, so it may or may not see the new messages.
        let found = Ledger::read(&stale).await?;
        ensure!(!old.has_sent_any(&found), "node {lagging} served messages from the deleted namespace");
        Ok(())
    };
    let healing = async {
        sleep(STALE_WINDOW).await;
        testbed.set_partitioned(lagging, false);
    };
    let (published, read, ()) = tokio::join!(publishing, reading, healing);
    new.verify().await.with_context(|| format!("after publishing through node {lagging}"))?;
    published.and(read)?;
    kept.verify().await?;
    kept.delete(testbed).await?;
    new.delete(testbed).await
}

/// Deletes namespaces while all their replicas take snapshots. The caller checks that no node has exited.
pub async fn during_snapshots(testbed: &impl Testbed, name: &str, random: &mut StdRng) -> anyhow::Result<()> {
    for _ in 0..ROUNDS {
        let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
        ledger.publish(200, SMALL_BYTES).await?;
        let addresses: Vec<String> = ledger.nodes.iter().map(|node| testbed.client_address(*node)).collect();
        let snapshots = join_all(addresses.iter().map(|address| ledger.client.create_snapshot(address)));
        let deleting = async {
            sleep(Duration::from_millis(random.random_range(0..=HEAD_START_MS_MAX))).await;
            ledger.delete(testbed).await
        };
        // Ignore the results of the snapshots, because they race with the deletion and may fail.
        let (_, deleted) = tokio::join!(timeout(SNAPSHOT_WAIT, snapshots), deleting);
        deleted?;
    }
    Ok(())
}
