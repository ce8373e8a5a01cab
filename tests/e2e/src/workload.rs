//! Producers and consumers that record their operations in a history.

mod message;
mod consumer;
mod producer;

use std::time::{Duration, Instant};

use dwell_client::Client;

pub use self::message::{BODY_BYTES_MIN, body, id_of};

pub use consumer::{ConsumerSpec, ConsumerTask};
pub use producer::ProducerSpec;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until the queue has no messages in any state. At that point, every delivery has been acknowledged and nothing
/// can be redelivered.
pub async fn wait_until_drained(client: &Client, queue: &str, timeout: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let counts = client.queue_counts(queue).await?;
        if counts.scheduled == 0 && counts.ready == 0 && counts.leased == 0 {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, "queue {queue} is not empty after {timeout:?}: {counts:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
