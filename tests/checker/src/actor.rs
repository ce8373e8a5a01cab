//! A workload process, with its client, random number generator and history recorder.

mod reading;

use std::future::Future;
use std::time::Duration;

use bytes::{Buf, Bytes};
use dwell_client::{Client, Delivery, Error, PublishMessage, PublishOutcome, Publisher, Target, Transaction};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::timeout;

use crate::history::{Answer, Call, Lease, Mutated, Mutation, Publication, Recorder, Settlement, Stored, StoredCopy};

/// The name of the header that selects the messages for a bulk recall.
pub const BATCH_HEADER: &str = "batch";
/// The default call timeout, which is longer than the client's own retry deadline.
pub const TIMEOUT: Duration = Duration::from_secs(40);

/// A simulated user of the cluster (a "process" in Jepsen terms), which sends requests and records them in the history.
#[derive(Debug)]
pub struct Actor {
    /// The client that sends the requests.
    pub client: Client,
    /// The history that the requests are recorded in.
    pub recorder: Recorder,
    /// The process number, which must be unique in the history.
    pub process: u32,
    /// The seed of the whole workload.
    pub seed: u64,
    /// The source of all random choices.
    pub random: StdRng,
    /// The minimum size of a published body.
    pub body_bytes_min: usize,
    messages: u64,
}

impl Actor {
    /// Creates an actor that has published no messages.
    pub fn new(client: Client, recorder: Recorder, process: u32, seed: u64, random: StdRng) -> Actor {
        Actor { client, recorder, process, seed, random, body_bytes_min: 8, messages: 0 }
    }

    /// Creates another actor with the same process number, for use in a concurrent task.
    pub fn branch(&mut self) -> Actor {
        let random = StdRng::seed_from_u64(self.random.random());
        // Reserve a separate range of message numbers for the new actor.
        self.messages += 1 << 8;
        Actor {
            client: self.client.clone(),
            recorder: self.recorder.clone(),
            process: self.process,
            seed: self.seed,
            random,
            body_bytes_min: self.body_bytes_min,
            messages: self.messages - (1 << 8),
        }
    }

    /// Returns a unique message number.
    pub fn next_message(&mut self) -> u64 {
        self.messages += 1;
        (u64::from(self.process) + 1) << 40 | self.messages
    }

    /// Returns true with a probability of one in `count`.
    pub fn one_in(&mut self, count: u32) -> bool {
        self.random.random_range(0..count) == 0
    }

    /// Returns a random duration in the inclusive range.
    pub fn milliseconds(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(self.random.random_range(from..=to))
    }

    /// Chooses a timeout for a call. One call in eight gets a very short timeout, so that some calls end with an
    /// unknown outcome.
    pub fn max_wait(&mut self) -> Duration {
        if self.one_in(8) { self.milliseconds(2, 120) } else { TIMEOUT }
    }

    /// Publishes messages in one request. Returns one result per message, or an empty list on an error or timeout.
    pub async fn publish(
        &self,
        publisher: &Publisher,
        producer: Option<(String, u64)>,
        messages: Vec<Publication>,
        max_wait: Duration,
    ) -> Vec<Stored> {
        let envelopes = messages.iter().map(|message| envelope(message, self.body_bytes_min)).collect();
        let call = Call::Publish { producer, messages };
        let publishing = async { publisher.publish(envelopes).await?.outcomes().await };
        let outcomes = self
            .perform(call, max_wait, publishing, |outcomes| Answer::Published(outcomes.iter().map(stored).collect()));
        outcomes.await.map(|outcomes| outcomes.iter().map(stored).collect()).unwrap_or_default()
    }

    /// Acks, nacks or rejects one delivery, or extends its lease. Returns true if the broker confirmed the request.
    pub async fn settle(&self, delivery: &Delivery, settlement: Settlement, max_wait: Duration) -> bool {
        let settling = async {
            match settlement {
                Settlement::Ack => delivery.ack().await,
                Settlement::Nack { delay_ms } => delivery.nack(delay_ms.map(Duration::from_millis)).await,
                Settlement::Reject => delivery.reject().await,
                Settlement::Extend { timeout_ms } => delivery.extend(Duration::from_millis(timeout_ms)).await,
            }
        };
        let call = Call::Settle { lease: to_lease(delivery), settlement };
        self.perform(call, max_wait, settling, |()| Answer::Done).await.is_some()
    }

    /// Acknowledges a delivery, and releases it if the broker does not confirm that.
    pub async fn ack_or_release(&self, delivery: Delivery, max_wait: Duration) {
        if !self.settle(&delivery, Settlement::Ack, max_wait).await {
            self.release(delivery);
        }
    }

    /// Recalls, reschedules or expires one message.
    pub async fn mutate(&self, queue: &str, sequence: u64, mutation: Mutation, revoke: bool, max_wait: Duration) {
        let target = Target::sequences(queue, [sequence]);
        let target = if revoke { target.revoke() } else { target };
        let mutation_call = async {
            match mutation {
                Mutation::Recall => self.client.recall(target).await,
                Mutation::Expire => self.client.expire_now(target).await,
                Mutation::Reschedule { delay_ms } => {
                    let time = dwell_client::NewTime::delay(Duration::from_millis(delay_ms));
                    self.client.reschedule(target, time).await
                }
            }
        };
        let call = Call::Mutate { queue: queue.into(), sequence, mutation, revoke };
        self.perform(call, max_wait, mutation_call, |answer| Answer::Mutated(to_mutated(mutation, answer.outcome())))
            .await;
    }

    /// Acknowledges one delivery and publishes `messages` in a transaction. Returns true if the broker confirmed the
    /// transaction.
    pub async fn transact(&self, delivery: &Delivery, messages: Vec<Publication>, max_wait: Duration) -> bool {
        let mut transaction = Transaction::new().ack(delivery);
        for message in &messages {
            // A transaction must stay in one partition.
            let message_id = format!("{{{}}}{}", delivery.message.message_id, message.message);
            transaction = transaction.publish(envelope(message, self.body_bytes_min).message_id(message_id));
        }
        let call = Call::Transact { leases: vec![to_lease(delivery)], messages };
        self.perform(call, max_wait, self.client.transact(transaction), |published| {
            let stored = published.iter().map(|published| stored(&PublishOutcome::Stored(published.clone())));
            Answer::Published(stored.collect())
        })
        .await
        .is_some()
    }

    /// Drops a delivery that may not have been settled. The client library requeues a dropped delivery without
    /// reporting the result, so the drop is recorded as a nack with an unknown outcome.
    pub fn release(&self, delivery: Delivery) {
        let call = Call::Settle { lease: to_lease(&delivery), settlement: Settlement::Nack { delay_ms: None } };
        let invocation = self.recorder.invoke(self.process, call);
        drop(delivery);
        self.recorder.info(invocation, "dropped");
    }

    /// Runs a call and records its invocation and outcome. Returns the result if the call definitely succeeded.
    pub async fn perform<T>(
        &self,
        call: Call,
        max_wait: Duration,
        work: impl Future<Output = Result<T, Error>>,
        answer: impl FnOnce(&T) -> Answer,
    ) -> Option<T> {
        let invocation = self.recorder.invoke(self.process, call);
        match timeout(max_wait, work).await {
            Ok(Ok(result)) => {
                self.recorder.ok(invocation, answer(&result));
                return Some(result);
            }
            Ok(Err(error)) if is_refusal(&error) => self.recorder.fail(invocation, error),
            Ok(Err(error)) => self.recorder.info(invocation, error),
            Err(_) => self.recorder.info(invocation, format!("timed out after {max_wait:?}")),
        }
        None
    }
}

/// Returns true if the queue has no scheduled, ready or leased messages. Returns false if the call fails.
pub async fn is_empty(client: &Client, queue: &str) -> bool {
    let counts = client.queue_counts(queue).await;
    counts.is_ok_and(|counts| counts.scheduled == 0 && counts.ready == 0 && counts.leased == 0)
}

/// Returns true if the error guarantees that the call had no effect.
fn is_refusal(error: &Error) -> bool {
    matches!(
        error,
        Error::NotFound(_)
            | Error::InvalidArgument(_)
            | Error::AlreadyExists(_)
            | Error::FailedPrecondition(_)
            | Error::ResourceExhausted(_)
            | Error::Unroutable(_)
            | Error::Rejected { .. }
            | Error::LeaseLost
            | Error::Unavailable { .. }
    )
}

/// Returns a body that starts with the 8-byte message number and is padded to `bytes`.
pub fn body(message: u64, bytes: usize) -> Bytes {
    let mut body = message.to_be_bytes().to_vec();
    body.resize(bytes.max(8), b'.');
    body.into()
}

/// Returns the message number at the start of a [`body`], or `None` if the body is too short.
pub fn id_of(mut body: &[u8]) -> Option<u64> {
    body.try_get_u64().ok()
}

/// Converts a `Publication` from the history format to the client library's message type.
fn envelope(publication: &Publication, body_bytes_min: usize) -> PublishMessage {
    // Derive the size from the message number, so that sizes vary but a resent message is identical.
    let bytes = body_bytes_min + usize::try_from(publication.message % 5).unwrap_or(0) * 50;
    let mut message = PublishMessage::new(&publication.to, body(publication.message, bytes))
        .message_id(publication.message_id())
        .priority(publication.priority);
    if publication.through_exchange {
        message = message.exchange(&publication.to).mandatory();
    }
    if let Some(delay_ms) = publication.delay_ms {
        message = message.delay(Duration::from_millis(delay_ms));
    }
    if let Some(due_at_ms) = publication.due_at_ms {
        message = message.due_at_ms(due_at_ms);
    }
    if let Some(ttl_ms) = publication.ttl_ms {
        message = message.ttl(Duration::from_millis(ttl_ms));
    }
    if let Some(expires_at_ms) = publication.expires_at_ms {
        message = message.expires_at_ms(expires_at_ms);
    }
    if let Some(group) = &publication.group {
        message = message.group(group);
    }
    if let Some(dedupe_id) = &publication.dedupe_id {
        message = message.dedupe_id(dedupe_id);
    }
    if let Some(batch) = publication.batch {
        message = message.header(BATCH_HEADER, batch.to_string());
    }
    message
}

fn stored(outcome: &PublishOutcome) -> Stored {
    match outcome {
        PublishOutcome::Stored(published) | PublishOutcome::Duplicate(published) => {
            let first = (&published.handle, published.duplicate);
            let additional = published.additional.iter().map(|copy| (&copy.handle, copy.duplicate));
            let copy = |(handle, duplicate): (&dwell_client::Handle, bool)| StoredCopy {
                queue: handle.queue.clone(),
                sequence: handle.sequence,
                duplicate,
            };
            Stored { copies: std::iter::once(first).chain(additional).map(copy).collect(), refused: None }
        }
        PublishOutcome::Unroutable => Stored { copies: Vec::new(), refused: Some("unroutable".into()) },
        PublishOutcome::Rejected { queue, .. } => {
            Stored { copies: Vec::new(), refused: Some(format!("{queue} is full")) }
        }
    }
}

fn to_mutated(mutation: Mutation, outcome: dwell_client::MutationOutcome) -> Mutated {
    match outcome {
        dwell_client::MutationOutcome::Done => Mutated::Done,
        dwell_client::MutationOutcome::Leased => Mutated::Leased,
        // The outcome does not say whether this call or an earlier recall changed the message.
        dwell_client::MutationOutcome::Revoked => Mutated::DoneOrGone,
        dwell_client::MutationOutcome::RetryCancelled => Mutated::RetryCancelled,
        // A failed message is removed, but the checker may already count it as dead.
        dwell_client::MutationOutcome::Failed if mutation == Mutation::Recall => Mutated::DoneOrGone,
        dwell_client::MutationOutcome::Failed | dwell_client::MutationOutcome::Held => Mutated::Skipped,
        dwell_client::MutationOutcome::Gone
        | dwell_client::MutationOutcome::Replaced
        | dwell_client::MutationOutcome::Routed
        | dwell_client::MutationOutcome::Recalled
        | dwell_client::MutationOutcome::Acknowledged
        | dwell_client::MutationOutcome::Expired
        | dwell_client::MutationOutcome::Discarded => Mutated::Gone,
        dwell_client::MutationOutcome::Unknown | dwell_client::MutationOutcome::Unspecified => Mutated::Unknown,
    }
}

/// Returns the lease of a delivery.
fn to_lease(delivery: &Delivery) -> Lease {
    Lease { queue: delivery.handle.queue.clone(), sequence: delivery.handle.sequence, token: delivery.token }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_carries_the_number() {
        assert_eq!(body(0x0102_0304_0506_0708, 20).len(), 20);
        assert_eq!(id_of(&body(0x0102_0304_0506_0708, 0)), Some(0x0102_0304_0506_0708));
        assert_eq!(id_of(b"short"), None);
    }

    #[test]
    fn only_definite_errors_count_as_failures() {
        let deadline = Duration::ZERO;
        let reason = String::new();
        assert!(is_refusal(&Error::LeaseLost));
        assert!(is_refusal(&Error::Unavailable { deadline, cause: reason.clone().into() }));
        assert!(!is_refusal(&Error::Timeout { deadline, cause: reason.clone().into() }));
        assert!(!is_refusal(&Error::Unknown(reason)));
        assert!(!is_refusal(&Error::Closed));
    }
}
