//! Buffers the operations of an open transaction, within a memory limit that all channels share, and commits them.

use std::collections::{BTreeMap, BTreeSet};

use dwell_client::{Client, Error, PublishMessage, Published};
use dwell_pools::{Share, Shares};

use super::confirms::PublishInfo;
use crate::auth::account::Account;
use crate::codec::Properties;
use crate::connection::Content;
use crate::delivery::settlements::Settlement;
use crate::delivery::unacked::UnackedDelivery;
use crate::error::Failure;
use crate::mutation::Operation;

const MESSAGES_MAX: usize = 1000;
const BODY_BYTES_MAX: usize = 30 << 20;
/// The API's limit on the acks of one transaction.
const ACKS_MAX: usize = 10_000;
/// The API's limit on the queues that those acks belong to.
const ACK_QUEUES_MAX: usize = 100;
/// The approximate memory overhead of a buffered message, excluding its body and headers.
const MESSAGE_OVERHEAD_BYTES: usize = 1024;

/// The memory pool for messages in uncommitted transactions. Clones refer to the same pool.
#[derive(Debug, Clone)]
pub struct TransactionMemory {
    /// The per-user memory quotas, keyed by namespace and user name.
    shares: Shares<(String, String)>,
}

/// A memory reservation for one message, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    _share: Share<(String, String)>,
}

/// A recall or reschedule request, as the client published it.
#[derive(Debug)]
pub(super) struct PendingMutation {
    pub operation: Operation,
    pub queue: String,
    pub properties: Properties,
}

/// The operations to execute when the client commits.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    pub publications: Vec<(PublishInfo, PublishMessage)>,
    pub settled: Vec<(UnackedDelivery, Settlement)>,
    /// The number of entries in `settled`, excluding `basic.get` deliveries.
    pub consumer_deliveries: usize,
    pub mutation: Option<Box<PendingMutation>>,
    pub reservations: Vec<Reservation>,
    body_bytes: usize,
}

impl TransactionMemory {
    /// Creates a pool with a capacity of `bytes`.
    pub fn new(bytes: usize) -> TransactionMemory {
        TransactionMemory { shares: Shares::new(bytes) }
    }
}

impl Transaction {
    /// Defers an ack, nack or reject until the commit.
    pub fn settle(&mut self, deliveries: Vec<UnackedDelivery>, settlement: Settlement) {
        self.consumer_deliveries += deliveries.iter().filter(|held| held.consumer.is_some()).count();
        self.settled.extend(deliveries.into_iter().map(|held| (held, settlement)));
    }

    /// Checks that the cluster can commit the transaction in one atomic request.
    pub fn check_atomic(&self) -> Result<(), Failure> {
        if self.mutation.is_some() && (!self.publications.is_empty() || !self.settled.is_empty()) {
            return Err(mutation_not_alone());
        }
        let acks = self.settled.iter().filter(|(_, settlement)| *settlement == Settlement::Ack);
        let queues = acks.clone().map(|(held, _)| &held.source.name).collect::<BTreeSet<_>>().len();
        let acks = acks.count();
        if acks > ACKS_MAX || queues > ACK_QUEUES_MAX {
            return Err(Failure::precondition(format!(
                "a transaction is limited to {ACKS_MAX} acknowledgements from {ACK_QUEUES_MAX} queues (got {acks} from \
                 {queues}); commit more often"
            )));
        }
        Ok(())
    }

    /// Reserves memory for one more message, or fails if none is available. This method does not wait, because only a
    /// later commit could free memory.
    pub fn reserve(&mut self, memory: &TransactionMemory, account: &Account, content: &Content) -> Result<(), Failure> {
        self.body_bytes += content.body.len();
        if self.publications.len() == MESSAGES_MAX || self.body_bytes > BODY_BYTES_MAX {
            return Err(Failure::precondition(format!(
                "a transaction is limited to {MESSAGES_MAX} messages and {} MiB of message bodies; commit more often",
                BODY_BYTES_MAX >> 20
            )));
        }
        let header_bytes = content.properties.headers.as_ref().map_or(0, |headers| headers.bytes());
        let bytes = content.body.len() + header_bytes + MESSAGE_OVERHEAD_BYTES;
        let Some(_share) = memory.shares.take((account.client.namespace().to_owned(), account.user.clone()), bytes)
        else {
            return Err(Failure::precondition(format!(
                "transaction buffer full: cannot reserve {bytes} bytes within this user's share of the buffer ({} MiB \
                 for all users); commit more often, or raise the node's memory limit",
                memory.shares.capacity() >> 20
            )));
        };
        self.reservations.push(Reservation { _share });
        Ok(())
    }
}

/// Returns the error for a transaction that the cluster could not commit atomically.
pub(super) fn mutation_not_alone() -> Failure {
    Failure::precondition(
        "a recall or reschedule must be the only operation in its transaction; commit it separately, or send it on \
         another channel",
    )
}

/// Separates the acks from the nacks and rejects. The latter are returned in order, as batches of the same kind.
pub(super) fn split_acks(
    settled: Vec<(UnackedDelivery, Settlement)>,
) -> (Vec<UnackedDelivery>, Vec<(Vec<UnackedDelivery>, Settlement)>) {
    let mut acks = Vec::new();
    let mut batches: Vec<(Vec<UnackedDelivery>, Settlement)> = Vec::new();
    for (held, settlement) in settled {
        if settlement == Settlement::Ack {
            acks.push(held);
            continue;
        }
        match batches.last_mut() {
            Some((batch, kind)) if *kind == settlement => batch.push(held),
            _ => batches.push((vec![held], settlement)),
        }
    }
    (acks, batches)
}

/// Publishes `messages` and acknowledges `acks` atomically. Acks for deleted queues are skipped, as in RabbitMQ. Any
/// other lost lease fails the commit, because another consumer may be processing the message.
pub(super) async fn commit_atomically(
    client: &Client,
    messages: &[PublishMessage],
    acks: &[UnackedDelivery],
) -> Result<Vec<Published>, Error> {
    let mut acks: Vec<&UnackedDelivery> = acks.iter().collect();
    while !messages.is_empty() || !acks.is_empty() {
        let request = acks.iter().fold(dwell_client::Transaction::new(), |request, held| request.ack(&held.delivery));
        let request = messages.iter().cloned().fold(request, dwell_client::Transaction::publish);
        let error = match client.transact(request).await {
            Err(error @ (Error::NotFound(_) | Error::FailedPrecondition(_))) => error,
            result => return result,
        };
        let before = acks.len();
        let sources: BTreeMap<_, _> = acks.iter().map(|held| (held.source.id, held.source.clone())).collect();
        for (key, source) in sources {
            if source.is_deleted(client).await? {
                acks.retain(|held| held.source.id != key);
            }
        }
        if acks.len() == before {
            return Err(error);
        }
    }
    Ok(Vec::new())
}
