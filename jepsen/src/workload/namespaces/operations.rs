//! Administrative namespace operations that run concurrently with faults.

use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use super::layout::{MAIN, QUIET, REPLICAS, TRANSIENT};
use super::retry::PAUSE;

/// The namespaces whose replica count changes during the run.
const RESIZED: [&str; 2] = [MAIN, QUIET];

/// An administrative request, which the cluster may reject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Cancels any node drains in progress, then starts moving all replicas off the given node.
    Drain(u64),
    /// Cancels any node drains in progress.
    CancelDrains,
    /// Sets the replica count of a namespace.
    Replicas(&'static str, u32),
    /// Deletes the transient namespace if it exists, recreates it, and publishes a message to it.
    Renew,
    /// Deletes the transient namespace.
    Delete,
}

impl Operation {
    /// Chooses a random operation for a cluster with these members.
    pub fn draw(random: &mut StdRng, members: &[u64]) -> Operation {
        match random.random_range(0..10) {
            0..4 => members.choose(random).map_or(Operation::CancelDrains, |node| Operation::Drain(*node)),
            4 => Operation::CancelDrains,
            5..8 => {
                let replicas = if members.len() >= 5 { [1, 3, 5, 5] } else { [1, 1, 3, 3] };
                Operation::Replicas(RESIZED[random.random_range(0..2)], replicas[random.random_range(0..4)])
            }
            8 => Operation::Renew,
            _ => Operation::Delete,
        }
    }

    /// Attempts the operation once.
    ///
    /// # Errors
    /// Returns the error of the first call that fails.
    pub async fn attempt(self, client: &Client) -> Result<(), Error> {
        match self {
            Operation::Drain(node) => {
                cancel_drains(client).await?;
                client.drain_node(node).await.map(drop)
            }
            Operation::CancelDrains => cancel_drains(client).await,
            Operation::Replicas(name, replicas) => {
                client.update_namespace(name, NamespaceSettings::default().replicas(replicas)).await.map(drop)
            }
            Operation::Renew => {
                client.delete_namespace(TRANSIENT).await?;
                create_transient(client).await?;
                let client = client.with_namespace(TRANSIENT);
                client.declare_queue(TRANSIENT, QueueSettings::default()).await?;
                client.publish_one(PublishMessage::new(TRANSIENT, "")).await.map(drop)
            }
            Operation::Delete => client.delete_namespace(TRANSIENT).await.map(drop),
        }
    }
}

pub(super) async fn create_transient(client: &Client) -> Result<(), Error> {
    client.create_namespace(TRANSIENT, NamespaceSettings::default().replicas(REPLICAS)).await.map(drop)
}

async fn cancel_drains(client: &Client) -> Result<(), Error> {
    for node in client.placement().await?.nodes.iter().filter(|node| node.draining) {
        client.cancel_drain(node.node_id).await?;
    }
    Ok(())
}

/// Cancels any node drains in progress and restores each namespace's initial replica count.
pub async fn restore(client: &Client) -> Result<(), Error> {
    cancel_drains(client).await?;
    for name in RESIZED {
        Operation::Replicas(name, REPLICAS).attempt(client).await?;
    }
    Ok(())
}

/// Moves all replicas off a node, then removes the node from the cluster. Removing an unreachable node without draining
/// it would lose any data that is stored only on that node.
///
/// # Errors
/// Returns the error of the first call that fails.
pub async fn drain_and_remove(client: &Client, node: u64) -> Result<(), Error> {
    loop {
        match client.drain_node(node).await {
            Ok(0) | Err(Error::NotFound(_)) => return client.remove_member(node).await.map(drop),
            Ok(_) => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
