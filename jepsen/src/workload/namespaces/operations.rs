//! What operators do to namespaces, whatever else goes wrong meanwhile.

use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::time::sleep;

use super::{MAIN, PASSING, PAUSE, QUIET, REPLICAS};

/// Those whose replicas are changed.
const RESIZED: [&str; 2] = [MAIN, QUIET];

/// One thing that an operator asks for. It may be refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// This node is drained, and no other.
    Drain(u64),
    /// None is.
    CancelDrains,
    /// A namespace is to be on so many nodes.
    Replicas(&'static str, u32),
    /// A namespace is deleted if it is there, made anew, and given a message.
    Renew,
    /// It is deleted.
    Delete,
}

impl Operation {
    /// One for a cluster of these members.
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

    /// Asks for it once. Errors: those of the calls.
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
                client.delete_namespace(PASSING).await?;
                create_passing(client).await?;
                let client = client.within(PASSING);
                client.declare_queue(PASSING, QueueSettings::default()).await?;
                client.publish_one(PublishMessage::new(PASSING, "")).await.map(drop)
            }
            Operation::Delete => client.delete_namespace(PASSING).await.map(drop),
        }
    }
}

pub(super) async fn create_passing(client: &Client) -> Result<(), Error> {
    client.create_namespace(PASSING, NamespaceSettings::default().replicas(REPLICAS)).await.map(drop)
}

async fn cancel_drains(client: &Client) -> Result<(), Error> {
    for node in client.placement().await?.nodes.iter().filter(|node| node.draining) {
        client.cancel_drain(node.node_id).await?;
    }
    Ok(())
}

/// Takes back what operations have asked of nodes and replicas. Errors: those of the calls.
pub async fn restore(client: &Client) -> Result<(), Error> {
    cancel_drains(client).await?;
    for name in RESIZED {
        Operation::Replicas(name, REPLICAS).attempt(client).await?;
    }
    Ok(())
}

/// Removes a member once it holds nothing: what only it has would be lost if it went while it does not answer. Errors: those of the calls.
pub async fn drain_and_remove(client: &Client, node: u64) -> Result<(), Error> {
    loop {
        match client.drain_node(node).await {
            Ok(0) | Err(Error::NotFound(_)) => return client.remove_member(node).await.map(drop),
            Ok(_) => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
