//! Partial data directories: a node starts with a part that is missing, older or from another namespace.
//!
//! One replica lags, so that only the victim and a witness have the last confirmed messages. The witness then stays down. If the
//! victim has forgotten these messages and still votes, it forms a majority with the lagging replica, and they are lost.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use rand::rngs::StdRng;
use tokio::time::timeout;

use super::ledger::{Ledger, SMALL_BYTES, retry};
use super::testbed::{Part, Testbed};

/// Time in which two nodes can start and elect a leader, if both vote.
const ELECTION_WINDOW: Duration = Duration::from_secs(4);

/// Selects parts of a data directory, given the group id of the scenario's namespace.
type Parts = fn(u64) -> Vec<Part>;

/// The change to the victim's data directory.
#[derive(Debug, Clone, Copy)]
pub enum Mishap {
    /// The parts are absent for one start and then return, like a volume that was not mounted.
    MissingOnce(Parts),
    /// The parts are deleted.
    Lost(Parts),
    /// The parts are replaced with copies from before the last messages.
    Older(Parts),
}

/// Stages a mishap, and checks that nothing is lost and that the victim becomes a voter again.
pub async fn run(testbed: &impl Testbed, name: &str, mishap: Mishap, random: &mut StdRng) -> anyhow::Result<()> {
    let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
    let [witness, victim, lagging] = ledger.three_nodes()?;
    let (Mishap::MissingOnce(parts) | Mishap::Lost(parts) | Mishap::Older(parts)) = mishap;
    let (parts, data) = (parts(ledger.group_id), testbed.data_directory(victim));
    fill(testbed, &ledger, victim).await?;
    if let Mishap::Older(_) = mishap {
        testbed.kill(victim).await?;
        save(&data, &parts)?;
        testbed.start(victim).await?;
    }
    testbed.kill(lagging).await?;
    ledger.publish(30, SMALL_BYTES).await?;
    testbed.kill(witness).await?;
    testbed.kill(victim).await?;

    if let Mishap::MissingOnce(_) = mishap {
        save(&data, &parts)?;
    }
    match mishap {
        Mishap::Older(_) => restore(&data, &parts)?,
        Mishap::MissingOnce(_) | Mishap::Lost(_) => parts.iter().try_for_each(|part| testbed.remove(victim, *part))?,
    }
    testbed.start(lagging).await?;
    testbed.start(victim).await?;
    check_if_available(&ledger).await.with_context(|| format!("after node {victim} restarted"))?;
    if let Mishap::MissingOnce(_) = mishap {
        testbed.kill(victim).await?;
        restore(&data, &parts)?;
        testbed.start(victim).await?;
        check_if_available(&ledger).await.with_context(|| format!("after node {victim} got its files back"))?;
    }
    testbed.start(witness).await?;
    conclude(testbed, &ledger, victim).await
}

/// Swaps the directories of two namespaces on one node, and checks that the node serves each namespace's own messages.
pub async fn swap(testbed: &impl Testbed, name: &str, random: &mut StdRng) -> anyhow::Result<()> {
    let members = testbed.members();
    // Two majorities always have a node in common.
    let replicas = if members.len() > 5 { 5 } else { 3 };
    let first = Ledger::create(testbed.connect(&members, name)?, replicas, random).await?;
    let second = Ledger::create(first.client.within(format!("{name}-2")), replicas, random).await?;
    let victim =
        *first.nodes.iter().find(|node| second.nodes.contains(node)).context("the namespaces share no node")?;
    for ledger in [&first, &second] {
        // With the same leader, the log ids in the two states are likely to match as well.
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

/// Publishes messages that all replicas apply, and that the victim writes to its state files.
async fn fill(testbed: &impl Testbed, ledger: &Ledger, victim: u64) -> anyhow::Result<()> {
    ledger.publish(50, SMALL_BYTES).await?;
    ledger.verify().await?;
    let address = testbed.client_address(victim);
    retry("taking a snapshot", || ledger.client.make_snapshot(&address)).await.map(drop)
}

/// Accepts a namespace without a leader, but not a leader that lacks confirmed messages.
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
