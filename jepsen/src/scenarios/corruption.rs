//! Tests that undetected corruption does not spread between replicas.
//!
//! The test flips a bit in a database file that is not yet part of any snapshot, and then has the database copied to
//! another node. If the corruption spread to that node, two of the three replicas would be corrupt and the namespace
//! could not elect a leader.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::timeout;

use super::ledger::{Ledger, SMALL_BYTES, retry};
use super::testbed::{Part, Testbed};

/// Total size of the published message bodies. It is chosen so that the bodies end up in the largest database file.
const DATA_BYTES: usize = 256 << 10;
/// Maximum time to wait for the corrupted leader to take a snapshot.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(3);

/// The event that makes the leader send a snapshot to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transfer {
    /// A follower's replica is moved to another node. In a three-node cluster there is no node to move it to, so the
    /// scenario uses [`Transfer::CatchUp`] instead.
    Move,
    /// A follower restarts and needs log entries that the leader has already purged.
    CatchUp,
}

/// Corrupts the leader's state store, triggers a snapshot transfer, and checks that all replicas end up intact.
pub async fn run(testbed: &impl Testbed, name: &str, transfer: Transfer, random: &mut StdRng) -> anyhow::Result<()> {
    let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
    let [leader, follower, _] = ledger.three_nodes()?;
    let (extension, body_bytes) = if random.random() { ("sst", 2 << 10) } else { ("blob", 8 << 10) };
    ledger.elect(leader).await?;
    ledger.publish(DATA_BYTES / body_bytes, body_bytes).await?;
    ledger.verify().await?;
    testbed.shut_down(leader).await?;
    testbed.start(leader).await?;

    // Flip the bit while the node is running, so that the startup checks cannot detect the corruption.
    let mut corrupt_leader = async || {
        ledger.elect(leader).await?;
        flip_bit(&Part::Group(ledger.group_id).path(&testbed.data_directory(leader)), extension, random)
    };
    if transfer == Transfer::Move && testbed.members().len() > 3 {
        corrupt_leader().await?;
        move_away(&ledger, follower).await?;
    } else {
        testbed.kill(follower).await?;
        for _ in 0..testbed.log_entries_kept() + 10 {
            ledger.publish(1, SMALL_BYTES).await?;
        }
        corrupt_leader().await?;
        // Ignore the result, because the snapshot fails if the node detects the corruption.
        let _ = timeout(SNAPSHOT_WAIT, ledger.client.create_snapshot(&testbed.client_address(leader))).await;
        testbed.start(follower).await?;
        ledger.elect(follower).await?;
    }
    ledger.verify().await.with_context(|| format!("after a bit flipped in a .{extension} file of node {leader}"))?;
    ledger.delete(testbed).await
}

async fn move_away(ledger: &Ledger, node: u64) -> anyhow::Result<()> {
    let client = &ledger.client;
    retry("draining a follower", || client.drain_node(node)).await?;
    let check_moved = || async {
        let namespace = client.describe_namespace(client.namespace()).await?;
        ensure!(namespace.r#move.is_none() && !namespace.node_ids.contains(&node), "{namespace:?}");
        Ok(())
    };
    retry(&format!("moving the replica off node {node}"), check_moved).await?;
    retry("cancelling the drain", || client.cancel_drain(node)).await.map(drop)
}

/// Flips one bit in the largest database file with the given extension, in the region that stores message bodies. The
/// file is modified in place.
fn flip_bit(group_directory: &Path, extension: &str, random: &mut StdRng) -> anyhow::Result<()> {
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = entries(group_directory).flat_map(|database| entries(&database));
    let candidates = files.filter(|file| file.extension().is_some_and(|found| found == extension));
    let largest = candidates.filter_map(|file| Some((file.metadata().ok()?.len(), file))).max();
    let (length, path) = largest.with_context(|| format!("no .{extension} file in {}", group_directory.display()))?;
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let offset = random.random_range(DATA_BYTES / 4..DATA_BYTES / 2) as u64;
    let mut byte = [0];
    ensure!(offset < length, "the largest .{extension} file has only {length} bytes, so the bodies were not flushed");
    file.read_exact_at(&mut byte, offset)?;
    Ok(file.write_all_at(&[byte[0] ^ (1 << random.random_range(0..8))], offset)?)
}
