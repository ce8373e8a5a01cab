//! The content of a delivery that has to wait for memory or for its client.

use std::time::Duration;

use dwell_client::{Client, Consistency, Delivery, Error, Handle, StoredMessage};
use dwell_pools::ALLOWANCE_BYTES;

/// The timeout for fetching a message from the nearest replica. After the timeout, the message is fetched from the
/// leader.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(3);

/// A leased message whose content is fetched when it can be sent.
#[derive(Debug)]
pub struct DeferredMessage {
    client: Client,
    handle: Handle,
    /// The message, if it is small enough to keep in memory until it is sent.
    kept: Option<StoredMessage>,
}

impl DeferredMessage {
    /// Keeps the content of `delivery` if it is small, and otherwise only its handle.
    pub fn new(client: Client, delivery: &Delivery) -> DeferredMessage {
        let kept =
            (delivery.omitted_bytes == 0 && delivery.message_bytes() <= ALLOWANCE_BYTES).then(|| StoredMessage {
                message: Some(delivery.message.clone()),
                exchange: delivery.exchange.clone(),
                routing_key: delivery.routing_key.clone(),
                deaths: delivery.deaths.clone(),
                published_at_ms: delivery.published_at_ms,
                ..StoredMessage::default()
            });
        DeferredMessage { client, handle: delivery.handle.clone(), kept }
    }

    /// Returns the content, or `None` if the message no longer exists. Cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the cluster cannot be read.
    pub async fn load(&mut self) -> Result<Option<StoredMessage>, Error> {
        if let Some(kept) = self.kept.take() {
            return Ok(Some(kept));
        }
        // A stale read from any replica is safe, because the content of a message never changes.
        let replica = self.client.with_consistency(Consistency::Stale);
        if let Ok(Ok(stored)) = tokio::time::timeout(REPLICA_TIMEOUT, replica.get_message(&self.handle)).await {
            return Ok(Some(stored));
        }
        match self.client.get_message(&self.handle).await {
            Err(Error::NotFound(_)) => Ok(None),
            stored => stored.map(Some),
        }
    }
}
