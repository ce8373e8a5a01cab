//! Consume, work, publish: in one step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dwell_proto::v1;
use tokio::time::Instant;

use crate::call::Policy;
use crate::client::{Client, messages};
use crate::consumer::Link;
use crate::delivery::Delivery;
use crate::error::Error;
use crate::message::PublishMessage;
use crate::published::{PublishOutcome, Published, all_stored};
use crate::trace;

/// Deliveries to acknowledge and messages to publish: all of them or none.
#[derive(Debug, Clone, Default)]
#[must_use = "it is done by Client::transact"]
pub struct Transaction {
    /// By queue.
    acks: BTreeMap<String, Vec<v1::Lease>>,
    /// Those that the deliveries are of.
    namespaces: BTreeSet<String>,
    messages: Vec<v1::PublishMessage>,
    /// Consumers that hold the leases.
    holders: Vec<(Arc<Link>, v1::Lease)>,
}

impl Transaction {
    /// Nothing so far.
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Acknowledges this delivery with the rest. It is to be kept until the transaction is done. At most 10000, of 100
    /// queues.
    pub fn ack(mut self, delivery: &Delivery) -> Transaction {
        self.acks.entry(delivery.handle.queue.clone()).or_default().push(delivery.lease());
        self.namespaces.insert(delivery.handle.namespace.clone());
        self.holders.extend(delivery.link().map(|link| (link, delivery.lease())));
        self
    }

    /// Publishes this message with the rest, as a mandatory one: if it reaches no queue, nothing is done. At most 1000.
    pub fn publish(mut self, message: PublishMessage) -> Transaction {
        let mut message = message.mandatory().into_proto();
        if let Some(headers) = trace::Headers::current() {
            headers.put_on(&mut message);
        }
        self.messages.push(message);
        self
    }

    fn into_request(self, namespace: String, producer: v1::ProducerSequence) -> v1::TransactRequest {
        let acks = self.acks.into_iter().map(|(queue, leases)| v1::QueueLeases { queue, leases });
        v1::TransactRequest { namespace, acks: acks.collect(), messages: self.messages, producer: Some(producer) }
    }
}

impl Client {
    /// Acknowledges deliveries and publishes messages, or does nothing of it: one result for each message, in order.
    /// A transaction whose answer is lost is repeated, and done once.
    ///
    /// Errors, with nothing done: [`Error::FailedPrecondition`] if a lease is not held any more, is named twice, or a
    /// message reaches no queue; [`Error::NotFound`]; [`Error::ResourceExhausted`] if a queue that rejects when it is
    /// full has no room; [`Error::InvalidArgument`]; [`Error::Unavailable`]. [`Error::Timeout`]: it may be done.
    pub async fn transact(&self, mut transaction: Transaction) -> Result<Vec<Published>, Error> {
        transaction.namespaces.iter().try_for_each(|namespace| self.core.scope.check_handle(namespace))?;
        let holders = std::mem::take(&mut transaction.holders);
        let mut producer = self.producers.take(Instant::now());
        producer.sequence += 1;
        let request = transaction.into_request(self.core.scope.field(), producer.clone());
        // A full queue may stay so for long.
        let policy = Policy { wait_when_exhausted: false, ..Policy::WRITE };
        let outcome = self.core.call(policy, |channel| {
            let request = request.clone();
            async move { messages(channel).transact(request).await }
        });
        let results = outcome.await.result?.results;
        holders.iter().for_each(|(link, lease)| link.forget(lease));
        // After anything but success it is not certain whether the number is used.
        self.producers.give_back(producer, Instant::now());
        all_stored(results.into_iter().map(PublishOutcome::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_a_transaction_must_reach_a_queue() {
        let transaction = Transaction::new().publish(PublishMessage::new("q", "body"));
        let request = transaction.into_request(String::new(), v1::ProducerSequence::default());
        assert!(request.messages[0].mandatory);
    }
}
