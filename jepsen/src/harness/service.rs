//! Whether a cluster serves its clients: that its nodes agree with each other says little of it.

use std::time::Duration;

use dwell_client::{Client, ClientOptions, Error, PublishMessage, QueueSettings};
use futures::future::join_all;

use crate::harness::node::Node;
use crate::harness::probe;

/// Of the harness alone: no history tells of it.
const QUEUE: &str = "after-a-fault";
/// How long a call may take before it is made anew, after another look at the nodes.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is missing at these nodes: each is to be ready, to take a message, and to give one out, in this namespace.
pub(super) async fn missing(nodes: &[&Node], namespace: &str) -> Vec<String> {
    let missing = join_all(nodes.iter().map(async |node| {
        let (id, address) = (node.id(), node.client_address());
        if let Err(reason) = probe::ready(&node.http_address()).await {
            return Some(format!("node {id} is not ready: {reason}"));
        }
        match tokio::time::timeout(PATIENCE, pass_one(&address, namespace)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("no message passes by node {id}: {error}")),
            Err(_) => Some(format!("no message passes by node {id} within {PATIENCE:?}")),
        }
    }));
    missing.await.into_iter().flatten().collect()
}

async fn pass_one(address: &str, namespace: &str) -> Result<(), Error> {
    let client = Client::connect_with([address], ClientOptions::default().follow_leader(false).namespace(namespace))?;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    client.publish_one(PublishMessage::new(QUEUE, "one")).await?;
    // Perhaps another node's: then that one takes this.
    loop {
        if let Some(delivery) = client.receive(QUEUE, 1, Duration::from_secs(1)).await?.first() {
            return delivery.ack().await;
        }
    }
}
