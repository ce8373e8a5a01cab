//! Messages that fill the disks up to their watermark. Once they are consumed the room has to come back by itself.

use std::time::Duration;

use dwell_client::{Client, Error, PublishMessage, QueueSettings};
use tokio::time::{Instant, sleep};

/// Where they are.
pub const QUEUE: &str = "backlog";
const BODY_BYTES: usize = 1 << 20;
/// Nodes look at their disks four times a second, and these are small: they must not be full in between.
const INTERVAL: Duration = Duration::from_millis(25);
const FILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Declares by `client`, and publishes by `hasty`, which is to give up soon. True if the watermark has refused one within a minute.
pub async fn fill(client: &Client, hasty: &Client) -> Result<bool, Error> {
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let began = Instant::now();
    while began.elapsed() < FILL_TIMEOUT {
        // That no compression makes smaller.
        let mut body = vec![0; BODY_BYTES];
        rand::fill(&mut body[..]);
        let (stored, ()) = tokio::join!(hasty.publish_one(PublishMessage::new(QUEUE, body)), sleep(INTERVAL));
        if stored.is_err_and(|error| error.to_string().contains("disk_free_watermark_bytes")) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Consumes them all, and says how many MiB that were.
pub async fn consume(client: &Client) -> Result<u32, Error> {
    let mut consumed = 0;
    while client.queue_counts(QUEUE).await?.bytes > 0 {
        for delivery in client.receive(QUEUE, 10, Duration::from_secs(1)).await? {
            // Otherwise it comes again.
            consumed += u32::from(delivery.ack().await.is_ok());
        }
    }
    Ok(consumed)
}
