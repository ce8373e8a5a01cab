//! Namespace deletions that race with a lagging node or with a snapshot.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, timeout};

use super::ledger::{Ledger, SMALL_BYTES, retry};
use super::testbed::Testbed;

/// Time for which clients call a node that cannot have heard of the deletion.
const STALE_WINDOW: Duration = Duration::from_secs(3);
/// Number of deletions that race with snapshots.
const ROUNDS: usize = 8;
/// Maximum time between the request for snapshots and the deletion.
const HEAD_START_MS_MAX: u64 = 20;
/// Maximum wait for a snapshot of a namespace that is being deleted.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(1);

/// The reason why a node misses a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// The node is down. After its restart, clients reach it before its peers do.
    Down,
    /// The node keeps running, and only clients reach it.
    Partitioned,
}

/// Deletes and recreates a namespace without the node of its only replica, and checks that this node no longer serves the old one.
pub async fn recreate(testbed: &impl Testbed, name: &str, absence: Absence, random: &mut StdRng) -> anyhow::Result<()> {
    let old = Ledger::create(testbed.connect(&testbed.members(), name)?, 1, random).await?;
    old.publish(20, SMALL_BYTES).await?;
    let lagging = *old.nodes.first().context("the namespace has no replica")?;
    if absence == Absence::Down {
        testbed.shut_down(lagging).await?;
    }
    testbed.set_partitioned(lagging, true);

    let others: Vec<u64> = testbed.members().into_iter().filter(|node| *node != lagging).collect();
    let client = testbed.connect(&others, name)?;
    retry("deleting the namespace", || client.delete_namespace(name)).await?;
    // Otherwise the new namespace might be placed on the lagging node.
    let check_unreachable = || async {
        let nodes = client.placement().await?.nodes;
        ensure!(nodes.iter().all(|node| node.answers == (node.node_id != lagging)), "{nodes:?}");
        Ok(())
    };
    retry("detecting the unreachable node", check_unreachable).await?;
    let new = Ledger::create(client, 1, random).await?;

    if absence == Absence::Down {
        testbed.start(lagging).await?;
    }
    let stale = testbed.connect(&[lagging], name)?;
    let publishing = retry("publishing through the lagging node", || new.try_publish(&stale, 5, SMALL_BYTES));
    let reading = async {
        // The read overlaps with the publish, so it may or may not see the new messages.
        let found = Ledger::read(&stale).await?;
        ensure!(!old.has_sent_any(&found), "node {lagging} served messages of the deleted namespace");
        Ok(())
    };
    let healing = async {
        sleep(STALE_WINDOW).await;
        testbed.set_partitioned(lagging, false);
    };
    let (published, read, ()) = tokio::join!(publishing, reading, healing);
    new.verify().await.with_context(|| format!("after publishing through node {lagging}"))?;
    published.and(read)?;
    new.delete(testbed).await
}

/// Deletes namespaces while all their replicas take snapshots. The caller checks that no node has exited.
pub async fn during_snapshots(testbed: &impl Testbed, name: &str, random: &mut StdRng) -> anyhow::Result<()> {
    for _ in 0..ROUNDS {
        let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
        ledger.publish(200, SMALL_BYTES).await?;
        let addresses: Vec<String> = ledger.nodes.iter().map(|node| testbed.client_address(*node)).collect();
        let snapshots = join_all(addresses.iter().map(|address| ledger.client.make_snapshot(address)));
        let deleting = async {
            sleep(Duration::from_millis(random.random_range(0..=HEAD_START_MS_MAX))).await;
            ledger.delete(testbed).await
        };
        // The snapshots may succeed or fail.
        let (_, deleted) = tokio::join!(timeout(SNAPSHOT_WAIT, snapshots), deleting);
        deleted?;
    }
    Ok(())
}
