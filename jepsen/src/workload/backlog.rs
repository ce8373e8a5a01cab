//! Builds a message backlog until the disks reach the free-space watermark. Once the backlog is consumed, the nodes
//! must reclaim the space automatically.

use std::time::Duration;

use dwell_client::{Client, Error, ErrorReason, PublishMessage, QueueSettings};
use tokio::time::{Instant, sleep};

/// The queue that holds the backlog.
pub const QUEUE: &str = "backlog";
const BODY_BYTES: usize = 1 << 20;
/// Interval between publishes. Nodes check free space four times per second, and the small test disks must not fill up
/// between two checks.
const INTERVAL: Duration = Duration::from_millis(25);
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Publishes until the cluster rejects a message for lack of disk space. Returns false if that does not happen within a
/// minute.
///
/// `client` declares the queue. `publisher` publishes the messages and should have a short retry deadline.
pub async fn fill(client: &Client, publisher: &Client) -> Result<bool, Error> {
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let began = Instant::now();
    while began.elapsed() < FILL_TIMEOUT {
        // Use random bytes, so that compression cannot shrink the backlog.
        let mut body = vec![0; BODY_BYTES];
        rand::fill(&mut body[..]);
        let (stored, ()) = tokio::join!(publisher.publish_one(PublishMessage::new(QUEUE, body)), sleep(INTERVAL));
        if stored.is_err_and(|error| error.reason() == Some(ErrorReason::OutOfSpace)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Consumes the whole backlog and returns its size in MiB.
pub async fn consume(client: &Client) -> Result<u32, Error> {
    let mut consumed = 0;
    while client.queue_counts(QUEUE).await?.bytes > 0 {
        for delivery in client.receive(QUEUE, 10, Duration::from_secs(1)).await? {
            // Count only acknowledged messages. If the ack fails, the message will be redelivered and counted then.
            consumed += u32::from(delivery.ack().await.is_ok());
        }
    }
    Ok(consumed)
}
