//! Declares, finds, purges and deletes queues.

use std::time::Duration;

use dwell_client::{Client, Error, ExclusiveOwner, Filter, MessageState, Queue, QueueSettings, Selection};
use dwell_proto::api::reserved_names::reply_queue;
use tokio::time::{Instant, sleep};

use super::state::Topology;
use crate::arguments::equivalence::{self, queue_signature};
use crate::arguments::queue::{QueueFlags, check_deduplication, check_quorum, queue_settings};
use crate::arguments::reader::text_argument;
use crate::codec::Table;
use crate::error::{Code, Failure, locked};
use crate::topology::exclusive_queues;

/// Queue and exchange names that start with this prefix are reserved for the broker.
pub const RESERVED_PREFIX: &str = "amq.";
/// The pseudo-queue for direct reply-to. An RPC client consumes from this queue and uses the name as `reply_to` in
/// requests.
pub const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";
/// The maximum length of `x-name-prefix`, the prefix for a server-generated queue name.
const PREFIX_BYTES_MAX: usize = 64;
/// The maximum time that the cluster takes to detect that the owner of an exclusive queue has exited.
const OWNER_FAILURE_DETECTION_TIME: Duration = Duration::from_secs(1);
/// The interval between attempts to declare a queue whose exclusive owner is disconnected.
const REDECLARE_INTERVAL: Duration = Duration::from_millis(250);

/// The result of a declaration.
#[derive(Debug)]
pub struct DeclaredQueue {
    /// The queue. Only its name is set if it is new and shared, or if the user may not describe it.
    pub queue: Queue,
    /// Whether the declaration created the queue.
    pub created: bool,
}

impl Topology {
    /// Returns an existing queue, and counts that as a use of it.
    pub async fn declare_queue_passive(&self, queue: String) -> Result<Queue, Failure> {
        if queue == DIRECT_REPLY_TO {
            return Ok(Queue { consumers: 1, ..named(&queue) });
        }
        let queue = strip_newlines(queue);
        let client = &self.client;
        let existing = client.renew_queue(&queue).await.map_err(|error| queue_error(&queue, error))?;
        self.check_access(existing).await?.ok_or_else(|| not_found(&queue))
    }

    /// Creates a queue, or checks that an existing one is equivalent. An empty name is replaced by a generated one.
    pub async fn declare_queue(
        &self,
        queue: String,
        flags: QueueFlags,
        arguments: &Table,
    ) -> Result<DeclaredQueue, Failure> {
        if queue.starts_with(DIRECT_REPLY_TO) {
            return Ok(DeclaredQueue { queue: self.declare_queue_passive(queue).await?, created: false });
        }
        let queue = strip_newlines(queue);
        check_quorum(&queue, flags, arguments)?;
        check_deduplication(&queue, arguments)?;
        if queue.starts_with(RESERVED_PREFIX) && self.client.find_queue(&queue).await?.is_none() {
            let reason = format!("queue name '{queue}' contains reserved prefix 'amq.*'");
            return Err(Failure::access_refused(reason));
        }
        let queue = if queue.is_empty() { server_name(arguments)? } else { queue };
        let settings = queue_settings(&queue, flags, arguments)?;
        let signature = queue_signature(flags, arguments);
        // Retry for a while. After a node failure, a client can reconnect to another node and redeclare an exclusive
        // queue before the cluster has deleted the old queue.
        let started = Instant::now();
        loop {
            match self.try_to_declare(&queue, flags.exclusive, &settings, &signature).await {
                Ok(Some(declared)) => return Ok(declared),
                Ok(None) if started.elapsed() < exclusive_queues::SESSION_TIMEOUT * 3 / 2 => {}
                Ok(None) => return Err(locked(&queue)),
                Err(failure)
                    if failure.code == Code::ResourceLocked
                        && flags.exclusive
                        && started.elapsed() < OWNER_FAILURE_DETECTION_TIME => {}
                Err(failure) => return Err(failure),
            }
            sleep(REDECLARE_INTERVAL).await;
        }
    }

    /// Makes one attempt to declare a queue. Returns `None` if the caller should retry, because a queue with this name
    /// was just deleted or may be deleted soon.
    async fn try_to_declare(
        &self,
        queue: &str,
        exclusive: bool,
        settings: &QueueSettings,
        signature: &str,
    ) -> Result<Option<DeclaredQueue>, Failure> {
        let previous_id = self.exclusive.id_of(queue).await;
        let declared = self.client.declare_queue(queue, settings.clone().declared_with(signature)).await;
        let existing = match &declared {
            Ok(declared) if declared.created && !exclusive => named(queue),
            Ok(_) | Err(Error::AlreadyExists(_)) => match self.describe(queue).await? {
                None => return Ok(None),
                Some(existing) => existing,
            },
            Err(error) => return Err(error.clone().into()),
        };
        let is_own = self.exclusive.owns(&existing).await;
        match existing.exclusive_owner() {
            ExclusiveOwner::Detached if !is_own => return Ok(None),
            ExclusiveOwner::Attached if !is_own => return Err(locked(queue)),
            _ => {}
        }
        let mismatch =
            |error: Error| equivalence::queue_mismatch(&existing, signature, settings).unwrap_or_else(|| error.into());
        let created = declared.map_err(mismatch)?.created;
        // The queue may have been replaced since the declaration, and a shared queue must never get an owner.
        if equivalence::is_exclusive(&existing) != exclusive {
            return Err(locked(queue));
        }
        if exclusive {
            match self.exclusive.acquire(&existing).await {
                Err(Error::AlreadyExists(_)) => return Err(locked(queue)),
                Err(Error::NotFound(_)) => return Ok(None),
                kept => kept?,
            }
        } else if let Some(previous_id) = previous_id {
            self.exclusive.forget(queue, previous_id).await;
        }
        Ok(Some(DeclaredQueue { queue: existing, created }))
    }

    /// Creates an auto-delete queue for direct replies and returns its name. The queue is not exclusive, because
    /// responders look up the queue to check whether the requester is still waiting.
    pub async fn declare_replies(&self) -> Result<String, Failure> {
        let queue = reply_queue(&self.user, &random_name());
        let flags = QueueFlags { durable: false, exclusive: true, auto_delete: true };
        self.client.declare_queue(&queue, queue_settings(&queue, flags, &Table::default())?).await?;
        Ok(queue)
    }

    /// Looks up a queue, returning `None` if it does not exist.
    pub async fn describe(&self, queue: &str) -> Result<Option<Queue>, Failure> {
        match self.client.describe_queue_partially(queue).await {
            Ok(existing) => Ok(Some(existing)),
            // The caller's next request fails with an error that names the permission that it needs.
            Err(Error::PermissionDenied(_)) => Ok(Some(named(queue))),
            Err(error @ Error::NotFound(_)) if !error.is_namespace_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails with `RESOURCE_LOCKED` if the queue is exclusive to another connection. Returns `None` if it has only
    /// reused the name of an exclusive queue that this connection has lost.
    async fn check_access(&self, queue: Queue) -> Result<Option<Queue>, Failure> {
        let exclusive = &self.exclusive;
        if equivalence::is_exclusive(&queue) && !exclusive.owns(&queue).await {
            return Err(locked(&queue.name));
        }
        let is_meant = exclusive.id_of(&queue.name).await.is_none_or(|id| id == queue.id);
        Ok(is_meant.then_some(queue))
    }

    /// Looks up a queue that this connection may use. Operations on it must use the returned client, which reaches only
    /// that queue, or no queue if there is none.
    pub async fn find_queue(&self, queue: &str) -> Result<(Option<Queue>, Client), Failure> {
        let found = match self.describe(queue).await? {
            Some(existing) => self.check_access(existing).await?,
            None => None,
        };
        let client = self.client.pinned_to_queue(found.as_ref().map_or(0, |queue| queue.id));
        Ok((found, client))
    }

    /// Like [`Self::find_queue`], but fails if the queue does not exist or is reserved for direct replies.
    pub async fn consumable_queue(&self, queue: String) -> Result<(Queue, Client), Failure> {
        let queue = consumable_name(queue)?;
        let (found, client) = self.find_queue(&queue).await?;
        Ok((found.ok_or_else(|| not_found(&queue))?, client))
    }

    /// Removes a queue's ready messages, and returns their number.
    pub async fn purge(&self, queue: String) -> Result<u64, Failure> {
        let (Queue { name: queue, .. }, client) = self.consumable_queue(queue).await?;
        let ready = Selection::matching(&queue, Filter::new().state(MessageState::Ready));
        let purging = client.recall_matching(ready).await;
        let purged = purging.map_err(|error| queue_error(&queue, error))?.finish().await?;
        Ok(purged.mutated)
    }

    /// Deletes a queue if it exists, and returns the number of ready messages that it had.
    pub async fn delete_queue(&self, queue: String, if_unused: bool, if_empty: bool) -> Result<u64, Failure> {
        let queue = consumable_name(queue)?;
        // Deleting a missing queue succeeds, but only with the permission to delete it.
        let (existing, client) = self.find_queue(&queue).await?;
        let existing = existing.unwrap_or_else(|| named(&queue));
        if existing.is_holding_queue {
            let rest = " holds an exchange's delayed messages; delete the exchange instead";
            return Err(Failure::about(Code::AccessRefused, &format!("queue '{queue}'"), rest));
        }
        let deleted = match if_empty {
            true => client.delete_queue_if_no_backlog(&queue, if_unused).await,
            false => client.delete_queue(&queue, false, if_unused).await,
        };
        match deleted {
            Ok(_) | Err(Error::NotFound(_)) => self.exclusive.forget(&queue, existing.id).await,
            Err(Error::FailedPrecondition(_)) => {
                let is_in_use = if_unused && (existing.consumers > 0 || !if_empty);
                let rest = if is_in_use { " in use" } else { " not empty" };
                return Err(Failure::about(Code::PreconditionFailed, &format!("queue '{queue}'"), rest));
            }
            Err(error) => return Err(error.into()),
        }
        Ok(ready(&existing))
    }
}

/// Normalizes a name, and rejects direct reply-to queues. Responders know the names of these queues, so without this
/// check they could consume the requester's replies.
pub fn consumable_name(queue: String) -> Result<String, Failure> {
    let queue = strip_newlines(queue);
    if queue.strip_prefix(DIRECT_REPLY_TO).is_some_and(|rest| rest.starts_with('.')) {
        return Err(Failure::about(
            Code::AccessRefused,
            &format!("queue '{queue}'"),
            " is reserved for direct replies",
        ));
    }
    Ok(queue)
}

/// Returns a queue description with only the name set.
fn named(queue: &str) -> Queue {
    Queue { name: queue.to_owned(), ..Queue::default() }
}

/// Returns the number of ready messages in a queue.
///
/// AMQP cannot mark a count as partial. An unavailable partition therefore counts as one message, so that no client takes
/// the queue for empty.
pub fn ready(queue: &Queue) -> u64 {
    queue.counts.unwrap_or_default().ready + queue.missing_partitions.len() as u64
}

/// Generates a name for a server-named queue.
fn server_name(arguments: &Table) -> Result<String, Failure> {
    let prefix = text_argument(arguments, "x-name-prefix").filter(|prefix| !prefix.is_empty());
    if prefix.as_ref().is_some_and(|prefix| prefix.len() > PREFIX_BYTES_MAX || prefix.starts_with(RESERVED_PREFIX)) {
        let reason = format!(
            "invalid arg 'x-name-prefix': must be at most {PREFIX_BYTES_MAX} bytes long and must not start with \
             '{RESERVED_PREFIX}'"
        );
        return Err(Failure::precondition(reason));
    }
    Ok(format!("{}-{}", prefix.as_deref().unwrap_or("amq.gen"), random_name()))
}

/// Returns a unique name made of 128 random bits in hexadecimal.
pub fn random_name() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Converts an error from a queue operation to an AMQP error with RabbitMQ's wording.
pub fn queue_error(queue: &str, error: Error) -> Failure {
    match error {
        Error::NotFound(_) if !error.is_namespace_not_found() => not_found(queue),
        error => error.into(),
    }
}

/// Returns the error for a queue that does not exist.
pub fn not_found(queue: &str) -> Failure {
    Failure::about(Code::NotFound, &format!("no queue '{queue}'"), "")
}

/// Removes carriage returns and line feeds from a name.
pub fn strip_newlines(name: String) -> String {
    if name.contains(['\r', '\n']) { name.replace(['\r', '\n'], "") } else { name }
}
