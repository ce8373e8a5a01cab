//! Holds back a `basic.reject` that would use a message's last attempt, until its purpose is known.
//!
//! When pika cancels a consumer, it first rejects the deliveries in its buffer, which no handler has seen. Only the
//! `basic.cancel` that follows distinguishes them from failures.

use std::time::Duration;

use tokio::time::Instant;

use crate::delivery::unacked::UnackedDelivery;

/// The time for which a reject waits for a `basic.cancel`. A client sends the two together.
const GRACE_PERIOD: Duration = Duration::from_millis(100);

/// A channel's rejected deliveries that have not been reported to the cluster. They keep their leases, so the
/// consumers' credit bounds their number.
#[derive(Debug, Default)]
pub struct FinalRejects {
    held: Vec<UnackedDelivery>,
    deadline: Option<Instant>,
}

impl FinalRejects {
    pub fn push(&mut self, held: UnackedDelivery) {
        self.deadline.get_or_insert_with(|| Instant::now() + GRACE_PERIOD);
        self.held.push(held);
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Waits until the oldest reject must be reported as a failure. Cancel safe.
    pub async fn expired(&self) {
        match self.deadline {
            Some(deadline) => Box::pin(tokio::time::sleep_until(deadline)).await,
            None => std::future::pending().await,
        }
    }

    /// Removes and returns the deliveries of one consumer.
    pub fn take_of(&mut self, consumer: u64) -> Vec<UnackedDelivery> {
        let taken = self.held.extract_if(.., |held| held.consumer == Some(consumer)).collect();
        self.deadline.take_if(|_| self.held.is_empty());
        taken
    }

    pub fn take_all(&mut self) -> Vec<UnackedDelivery> {
        std::mem::take(self).held
    }
}
