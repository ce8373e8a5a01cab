//! Scenarios in which a node starts with a data subdirectory that is missing, outdated or from another namespace.
//!
//! One of three replicas lags behind, so only two nodes have the latest confirmed messages. The scenario damages the
//! data directory of one of these two nodes (the victim) and keeps the other (the witness) offline. If the victim voted
//! despite having lost the messages, it would form a majority with the lagging replica, and the messages would be lost
//! permanently.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use rand::rngs::StdRng;
use tokio::time::timeout;

use super::ledger::{Ledger, SMALL_BYTES, retry};
use super::testbed::{Part, Testbed};

/// Time allowed for two nodes to start and elect a leader, assuming that both are able to vote.
const ELECTION_WINDOW: Duration = Duration::from_secs(4);

/// A function that returns the subdirectories to damage, given the Raft group ID of the scenario's namespace.
type Parts = fn(u64) -> Vec<Part>;

/// The damage to apply to a node's data directory.
#[derive(Debug, Clone, Copy)]
pub enum DirectoryFault {
    /// The node starts once without these subdirectories, as if a volume had failed to mount. They are restored
    /// afterward.
    MissingOnce(Parts),
    /// The subdirectories are deleted permanently.
    Lost(Parts),
    /// The subdirectories are replaced with copies taken before the latest messages were published.
    Older(Parts),
}

/// Injects `fault` on one node, and checks that no message is lost and that the node becomes a voter again.
pub async fn run(testbed: &impl Testbed, name: &str, fault: DirectoryFault, random: &mut StdRng) -> anyhow::Result<()> {
    let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
    let [witness, victim, lagging] = ledger.three_nodes()?;
    let (DirectoryFault::MissingOnce(parts) | DirectoryFault::Lost(parts) | DirectoryFault::Older(parts)) = fault;
    let parts = parts(ledger.group_id);
    let data = testbed.data_directory(victim);
    fill(testbed, &ledger, victim).await?;
    if let DirectoryFault::Older(_) = fault {
        testbed.kill(victim).await?;
        save(&data, &parts)?;
        testbed.start(victim).await?;
    }
    testbed.kill(lagging).await?;
    ledger.publish(30, SMALL_BYTES).await?;
    testbed.kill(witness).await?;
    testbed.kill(victim).await?;

    if let DirectoryFault::MissingOnce(_) = fault {
        save(&data, &parts)?;
    }
    match fault {
        DirectoryFault::Older(_) => restore(&data, &parts)?,
        DirectoryFault::MissingOnce(_) | DirectoryFault::Lost(_) => {
            parts.iter().try_for_each(|part| testbed.remove(victim, *part))?
        }
    }
    testbed.start(lagging).await?;
    testbed.start(victim).await?;
    check_if_available(&ledger).await.with_context(|| format!("after node {victim} restarted"))?;
    if let DirectoryFault::MissingOnce(_) = fault {
        testbed.kill(victim).await?;
        restore(&data, &parts)?;
        testbed.start(victim).await?;
        check_if_available(&ledger).await.with_context(|| format!("after node {victim} got its files back"))?;
    }
    testbed.start(witness).await?;
    conclude(testbed, &ledger, victim).await
}

/// Swaps the directories of two namespaces on one node, and checks that the node still serves the correct messages for
/// each namespace.
pub async fn swap(testbed: &impl Testbed, name: &str, random: &mut StdRng) -> anyhow::Result<()> {
    let members = testbed.members();
    // Place each namespace on a majority of the nodes, so that the two namespaces share at least one node.
    let replicas = if members.len() > 5 { 5 } else { 3 };
    let first = Ledger::create(testbed.connect(&members, name)?, replicas, random).await?;
    let second = Ledger::create(first.client.with_namespace(format!("{name}-2")), replicas, random).await?;
    let victim =
        *first.nodes.iter().find(|node| second.nodes.contains(node)).context("the namespaces share no node")?;
    for ledger in [&first, &second] {
        // Give both namespaces the same leader, so that their state stores are likely to have matching log IDs.
        ledger.elect(victim).await?;
        fill(testbed, ledger, victim).await?;
    }
    testbed.kill(victim).await?;
    let [one, other] =
        [&first, &second].map(|ledger| Part::Group(ledger.group_id).path(&testbed.data_directory(victim)));
    let temporary = one.with_extension("swap");
    for (from, to) in [(&one, &temporary), (&other, &one), (&temporary, &other)] {
        fs::rename(from, to)?;
    }
    testbed.start(victim).await?;
    conclude(testbed, &first, victim).await?;
    conclude(testbed, &second, victim).await
}

/// Publishes messages and waits for all replicas to apply them. Then takes a snapshot on `victim` to flush the messages
/// to its state store files.
async fn fill(testbed: &impl Testbed, ledger: &Ledger, victim: u64) -> anyhow::Result<()> {
    ledger.publish(50, SMALL_BYTES).await?;
    ledger.verify().await?;
    let address = testbed.client_address(victim);
    retry("taking a snapshot", || ledger.client.create_snapshot(&address)).await.map(drop)
}

/// Checks that no confirmed message is missing. The check is skipped if the namespace does not elect a leader in time.
async fn check_if_available(ledger: &Ledger) -> anyhow::Result<()> {
    match timeout(ELECTION_WINDOW, Ledger::read(&ledger.client)).await {
        Ok(found) => ledger.check(&found?),
        Err(_) => Ok(()),
    }
}

async fn conclude(testbed: &impl Testbed, ledger: &Ledger, victim: u64) -> anyhow::Result<()> {
    ledger.verify().await?;
    ledger.elect(victim).await?;
    ledger.verify().await?;
    ledger.delete(testbed).await
}

fn saved_directory(data: &Path) -> PathBuf {
    data.with_extension("copy")
}

fn save(data: &Path, parts: &[Part]) -> io::Result<()> {
    parts.iter().try_for_each(|part| replace(&part.path(data), &part.path(&saved_directory(data))))
}

fn restore(data: &Path, parts: &[Part]) -> io::Result<()> {
    parts.iter().try_for_each(|part| replace(&part.path(&saved_directory(data)), &part.path(data)))?;
    fs::remove_dir_all(saved_directory(data))
}

/// Makes `target` a recursive copy of `source`.
fn replace(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_file() {
        return fs::copy(source, target).map(drop);
    }
    if target.exists() {
        fs::remove_dir_all(target)?;
    }
    fs::create_dir_all(target)?;
    for entry in fs::read_dir(source)? {
        let entry = entry?;
        replace(&entry.path(), &target.join(entry.file_name()))?;
    }
    Ok(())
}
