//! Checks that a cluster serves clients.

use std::time::Duration;

use dwell_client::{Client, ClientOptions, Error, PublishMessage, QueueSettings};
use futures::future::join_all;

use crate::harness::node::Node;
use crate::harness::probe;

/// The queue for health checks. Its messages are not recorded in the history.
const QUEUE: &str = "after-a-fault";
/// The timeout for publishing and receiving one message. If it expires, the caller checks the nodes again and retries.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Checks that each node is ready and can accept and deliver a message in `namespace`. Returns the failures.
pub(super) async fn missing(nodes: &[&Node], namespace: &str) -> Vec<String> {
    let missing = join_all(nodes.iter().map(async |node| {
        let id = node.id();
        let address = node.client_address();
        if let Err(reason) = probe::ready(&node.http_address()).await {
            return Some(format!("node {id} is not ready: {reason}"));
        }
        match tokio::time::timeout(TIMEOUT, round_trip_message(&address, namespace)).await {
            Ok(Ok(())) => None,
            Ok(Err(error)) => Some(format!("message round trip through node {id} failed: {error}")),
            Err(_) => Some(format!("message round trip through node {id} timed out after {TIMEOUT:?}")),
        }
    }));
    missing.await.into_iter().flatten().collect()
}

/// Publishes and consumes a message through the node at `address` alone.
pub(super) async fn round_trip_message(address: &str, namespace: &str) -> Result<(), Error> {
    let client = Client::connect_with([address], ClientOptions::default().follow_leader(false).namespace(namespace))?;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    client.publish_one(PublishMessage::new(QUEUE, "one")).await?;
    // Accept any message. The health checks for all nodes share one queue, so one check may receive a message that
    // another check published.
    loop {
        if let Some(delivery) = client.receive(QUEUE, 1, Duration::from_secs(1)).await?.first() {
            return delivery.ack().await;
        }
    }
}
