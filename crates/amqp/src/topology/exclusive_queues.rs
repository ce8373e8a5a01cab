//! Exclusive queues. The cluster deletes them when their connection closes or this process dies.
//!
//! Exclusivity is not a security boundary. A gateway looks up a queue, decides whether the connection may use it, and
//! pins the operation to the queue's ID. A queue never changes owners, so the decision holds however late the operation
//! is applied.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Error, Queue, QueueOwnership};
use futures::future::join_all;
use tokio::sync::Mutex;

/// How long an exclusive queue survives after the AMQP gateway that serves its owner fails. This is longer than the
/// consumer session timeout, because deleting the queue discards its messages.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// The exclusive queues owned by one connection. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ExclusiveQueues {
    client: Client,
    /// A queue that was lost during an outage keeps its entry until the client declares the name again, because the
    /// client still means that queue.
    queues: Arc<Mutex<BTreeMap<String, QueueOwnership>>>,
}

impl ExclusiveQueues {
    /// Creates an empty set of exclusive queues.
    pub fn new(client: Client) -> ExclusiveQueues {
        ExclusiveQueues { client, queues: Arc::default() }
    }

    /// Returns true if this connection owns the queue.
    pub async fn owns(&self, queue: &Queue) -> bool {
        self.queues
            .lock()
            .await
            .get(&queue.name)
            .is_some_and(|owned| owned.queue_id() == queue.id && !owned.has_ended())
    }

    /// Returns the ID of the exclusive queue that this connection means by a name, even if that queue has expired.
    pub async fn id_of(&self, queue: &str) -> Option<u64> {
        self.queues.lock().await.get(queue).filter(|owned| !owned.saw_deletion()).map(QueueOwnership::queue_id)
    }

    /// Takes exclusive ownership of a declared queue.
    ///
    /// Fails with [`Error::AlreadyExists`] if the queue has another owner, or with [`Error::NotFound`] if it has been
    /// deleted.
    pub async fn acquire(&self, queue: &Queue) -> Result<(), Error> {
        // Hold the lock throughout, because another channel may declare the same queue concurrently.
        let mut queues = self.queues.lock().await;
        queues.retain(|_, owned| !owned.saw_deletion());
        if queues.get(&queue.name).is_none_or(|owned| owned.queue_id() != queue.id || owned.has_ended()) {
            let owned = self.client.own_queue(queue, SESSION_TIMEOUT).await?;
            queues.insert(queue.name.clone(), owned);
        }
        Ok(())
    }

    /// Stops tracking a queue that has been deleted, unless another channel has already declared its successor.
    pub async fn forget(&self, queue: &str, queue_id: u64) {
        let mut queues = self.queues.lock().await;
        if queues.get(queue).is_some_and(|owned| owned.queue_id() == queue_id) {
            queues.remove(queue);
        }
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
