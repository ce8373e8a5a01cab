//! Transactions, which acknowledge and publish messages atomically.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dwell_proto::v1;
use tokio::time::Instant;

use crate::client::Client;
use crate::connection::retry::{Outcome, Policy};
use crate::consumer::ConsumerState;
use crate::consumer::delivery::Delivery;
use crate::types::error::{Error, all_stored};
use crate::types::message::PublishMessage;
use crate::types::published::{PublishOutcome, Published};
use crate::types::trace;

/// A set of acknowledgements and publishes that are applied atomically.
#[derive(Debug, Clone, Default)]
#[must_use = "a transaction does nothing until it is passed to `Client::transact`"]
pub struct Transaction {
    /// The leases to acknowledge, by queue name.
    acks: BTreeMap<String, Vec<v1::Lease>>,
    /// The namespaces that the deliveries belong to.
    namespaces: BTreeSet<String>,
    messages: Vec<v1::PublishMessage>,
    /// Consumers that hold the leases.
    holders: Vec<(Arc<ConsumerState>, v1::Lease)>,
}

impl Transaction {
    /// Creates an empty transaction.
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Adds a delivery to acknowledge. Do not drop the delivery until the transaction completes.
    ///
    /// A transaction can acknowledge up to 10,000 deliveries from up to 100 queues.
    pub fn ack(mut self, delivery: &Delivery) -> Transaction {
        self.acks.entry(delivery.handle.queue.clone()).or_default().push(delivery.lease());
        self.namespaces.insert(delivery.handle.namespace.clone());
        self.holders.extend(delivery.link().map(|link| (link, delivery.lease())));
        self
    }

    /// Adds a message to publish. A transaction can publish up to 1000 messages.
    ///
    /// The message is mandatory: if it is unroutable, the whole transaction fails.
    pub fn publish(mut self, message: PublishMessage) -> Transaction {
        let mut message = message.mandatory().into_proto();
        if let Some(headers) = trace::Headers::current() {
            headers.inject(&mut message);
        }
        self.messages.push(message);
        self
    }

    fn into_request(self, producer: v1::ProducerSequence) -> v1::TransactRequest {
        let acks = self.acks.into_iter().map(|(queue, leases)| v1::QueueLeases { queue, leases });
        v1::TransactRequest { acks: acks.collect(), messages: self.messages, producer: Some(producer) }
    }
}

impl Client {
    /// Commits a transaction and returns one result per published message, in order.
    ///
    /// If the response is lost, the client retries and the server applies the transaction only once.
    ///
    /// # Errors
    ///
    /// After [`Error::Timeout`] or [`Error::Unknown`], the transaction may or may not have committed. The following
    /// errors guarantee that it had no effect:
    ///
    /// - [`Error::FailedPrecondition`] if a lease is no longer held or is listed twice, or a message is unroutable.
    /// - [`Error::NotFound`] if a queue or exchange does not exist.
    /// - [`Error::ResourceExhausted`] if a destination queue is full and rejects new messages.
    /// - [`Error::InvalidArgument`] if the transaction is invalid.
    /// - [`Error::Unavailable`] if the cluster is unavailable.
    pub async fn transact(&self, mut transaction: Transaction) -> Result<Vec<Published>, Error> {
        transaction.namespaces.iter().try_for_each(|namespace| self.core.scope.check_handle(namespace))?;
        let holders = std::mem::take(&mut transaction.holders);
        let mut producer = self.producers.take(Instant::now());
        producer.sequence += 1;
        let request = transaction.into_request(producer.clone());
        // Do not retry if a queue is full, because it can stay full for a long time.
        let policy = Policy { wait_when_exhausted: false, publishes: !request.messages.is_empty(), ..Policy::WRITE };
        let Outcome { result, repeated } = self.core.call(policy, request).await;
        let results = match result {
            Err(error) if repeated && error.hides_earlier_attempt() => return Err(error.after_uncertain_attempt()),
            result => result?.results,
        };
        holders.iter().for_each(|(link, lease)| link.forget(lease));
        // Reuse the producer only if the request succeeded. After a failure, the client cannot tell whether the server
        // consumed the sequence number.
        self.producers.release(producer, Instant::now());
        all_stored(results.into_iter().map(PublishOutcome::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_a_transaction_must_reach_a_queue() {
        let transaction = Transaction::new().publish(PublishMessage::new("q", "body"));
        let request = transaction.into_request(v1::ProducerSequence::default());
        assert!(request.messages[0].mandatory);
    }
}
