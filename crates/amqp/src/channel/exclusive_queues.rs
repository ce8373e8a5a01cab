//! Exclusive queues. The cluster deletes them when their connection closes or this process dies.
//!
//! Exclusivity is not a security boundary. It is enforced by the gateways, which check whether a queue has an owner
//! before using it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Error, ExclusiveOwner, Queue, QueueOwnership};
use futures::future::join_all;
use tokio::sync::Mutex;

/// How long an exclusive queue survives after the AMQP gateway that serves its owner fails. This is longer than the
/// consumer session timeout, because deleting the queue discards its messages.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The exclusive queues owned by one connection. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ExclusiveQueues {
    client: Client,
    queues: Arc<Mutex<BTreeMap<String, QueueOwnership>>>,
}

impl ExclusiveQueues {
    /// Creates an empty set of exclusive queues.
    pub fn new(client: Client) -> ExclusiveQueues {
        ExclusiveQueues { client, queues: Arc::default() }
    }

    /// Returns true if another connection owns the queue.
    pub async fn is_locked(&self, queue: &Queue) -> bool {
        queue.exclusive_owner() != ExclusiveOwner::Unspecified
            && self.queues.lock().await.get(&queue.name).is_none_or(QueueOwnership::has_ended)
    }

    /// Returns the queue's exclusive owner ID if this connection owns the queue.
    pub async fn exclusive_owner_id(&self, queue: &Queue) -> Option<String> {
        if queue.exclusive_owner() == ExclusiveOwner::Unspecified {
            return None;
        }
        self.queues.lock().await.get(&queue.name).map(|exclusive_owner| exclusive_owner.id().to_owned())
    }

    /// Takes exclusive ownership of a declared queue. `existing` is `None` if the queue was just created.
    ///
    /// Fails with [`Error::AlreadyExists`] if the queue has another owner, or with [`Error::NotFound`] if it does not
    /// exist.
    pub async fn acquire(&self, queue: &str, existing: Option<&Queue>) -> Result<(), Error> {
        // Hold the lock throughout, because another channel may declare the same queue concurrently.
        let mut queues = self.queues.lock().await;
        queues.retain(|_, exclusive_owner| !exclusive_owner.has_ended());
        let had_exclusive_owner =
            existing.is_some_and(|existing| existing.exclusive_owner() != ExclusiveOwner::Unspecified);
        if had_exclusive_owner && queues.contains_key(queue) {
            return Ok(());
        }
        let exclusive_owner = match self.client.own_queue(queue, SESSION_TIMEOUT).await {
            Ok(exclusive_owner) => exclusive_owner,
            Err(Error::AlreadyExists(_)) if queues.contains_key(queue) => return Ok(()),
            Err(error) => return Err(error),
        };
        queues.insert(queue.to_owned(), exclusive_owner);
        Ok(())
    }

    /// Stops tracking a queue that has been deleted.
    pub async fn forget(&self, queue: &str) {
        self.queues.lock().await.remove(queue);
    }

    /// Deletes all of the connection's exclusive queues.
    pub async fn delete(&self) {
        let queues = std::mem::take(&mut *self.queues.lock().await);
        let deleting = queues.into_iter().map(|(queue, exclusive_owner)| async move {
            if let Err(error) = exclusive_owner.close().await {
                tracing::debug!(%error, queue, "failed to delete an exclusive queue; it is gone or will expire");
            }
        });
        join_all(deleting).await;
    }
}
