//! Queues that are one connection's own: it is their keeper, so that they go with it, also if this process dies.
//!
//! That other connections are kept from them is a matter of manners, as with RabbitMQ, and no protection: each door looks whether a queue
//! has a keeper before it does something with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::{Client, Error, Keeper, Queue, QueueKeeper, QueueSettings};
use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::failure::{Code, Failure};

/// After so long one goes that has never got its keeper: its process died between the two steps.
pub const IDLE_TTL: Duration = Duration::from_secs(180);
/// How long one outlives this process. Longer than its consumers' leases do, since it goes with what it holds.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// What another connection is told.
pub fn locked(queue: &str) -> Failure {
    let reason = format!(
        "cannot obtain exclusive access to locked queue '{queue}' in vhost '/'. It could be originally declared on another connection or \
         the exclusive property value does not match that of the original declaration."
    );
    Failure::new(Code::ResourceLocked, reason)
}

/// Those of one connection. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ExclusiveQueues {
    client: Client,
    queues: Arc<Mutex<BTreeMap<String, Kept>>>,
}

#[derive(Debug)]
enum Kept {
    ByKeeper(QueueKeeper),
    /// A member of the cluster is too old for keepers: a task keeps it from being idle, and others are not kept from it.
    InUse(JoinSet<()>),
}

impl ExclusiveQueues {
    /// None so far.
    pub fn new(client: Client) -> ExclusiveQueues {
        ExclusiveQueues { client, queues: Arc::default() }
    }

    /// True if the queue has a keeper, and that is not this connection.
    pub async fn is_anothers(&self, queue: &Queue) -> bool {
        queue.keeper() != Keeper::Unspecified && !self.queues.lock().await.get(&queue.name).is_some_and(is_kept)
    }

    /// The id of the queue's keeper, if it has one of this connection.
    pub async fn keeper_id(&self, queue: &Queue) -> Option<String> {
        if queue.keeper() == Keeper::Unspecified {
            return None;
        }
        match self.queues.lock().await.get(&queue.name)? {
            Kept::ByKeeper(keeper) => Some(keeper.id().to_owned()),
            Kept::InUse(_) => None,
        }
    }

    /// Makes a queue that has been declared this connection's own. `there` is what was found of it, if it was not made anew.
    /// Errors: [`Error::AlreadyExists`] if it is another one's; [`Error::NotFound`].
    pub async fn keep(&self, queue: &str, there: Option<&Queue>) -> Result<(), Error> {
        // Held meanwhile: another channel may declare the same one.
        let mut queues = self.queues.lock().await;
        queues.retain(|_, keeper| is_kept(keeper));
        let had_keeper = there.is_some_and(|there| there.keeper() != Keeper::Unspecified);
        if had_keeper && queues.contains_key(queue) {
            return Ok(());
        }
        let keeper = match self.client.keep_queue(queue, SESSION_TIMEOUT).await {
            Ok(keeper) => Kept::ByKeeper(keeper),
            Err(Error::AlreadyExists(_)) if queues.contains_key(queue) => return Ok(()),
            Err(Error::FailedPrecondition(_) | Error::InvalidArgument(_)) => {
                Kept::InUse(JoinSet::from_iter([keep_in_use(self.client.clone(), queue.to_owned())]))
            }
            Err(error) => return Err(error),
        };
        queues.insert(queue.to_owned(), keeper);
        Ok(())
    }

    /// One that has been deleted.
    pub async fn forget(&self, queue: &str) {
        self.queues.lock().await.remove(queue);
    }

    /// Deletes them all.
    pub async fn delete(&self) {
        let queues = std::mem::take(&mut *self.queues.lock().await);
        let deleting = queues.into_iter().map(async |(queue, keeper)| {
            let deleted = match keeper {
                Kept::ByKeeper(keeper) => keeper.close().await,
                // The client may have come back by another node, and declared it anew.
                Kept::InUse(_task) => self.client.delete_queue(&queue, false, true).await.map(drop),
            };
            if let Err(error) = deleted {
                tracing::debug!(%error, queue, "an exclusive queue has gone, or will by itself");
            }
        });
        join_all(deleting).await;
    }
}

fn is_kept(kept: &Kept) -> bool {
    !matches!(kept, Kept::ByKeeper(keeper) if keeper.has_ended())
}

async fn keep_in_use(client: Client, queue: String) {
    loop {
        sleep(IDLE_TTL / 3).await;
        // To change a queue is to use it, and this changes nothing.
        match client.update_queue(&queue, QueueSettings::default().idle_discards(true)).await {
            Ok(_) => {}
            Err(Error::NotFound(_)) => return,
            Err(error) => tracing::debug!(%error, queue, "an exclusive queue is not kept up"),
        }
    }
}
