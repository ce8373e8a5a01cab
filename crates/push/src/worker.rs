//! The consumer of one push queue.
//!
//! No message waits here, where a pause or a recall could not reach it. A delivery either starts its request at once
//! or returns to the queue, and the consumer's credit keeps the latter rare.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_client::{Client, ConsumeOptions, Delivery, Error, FailureReport};
use dwell_pools::Payload;
use http::{Request, StatusCode};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::budget::{QueueBudget, Slot, Slots};
use crate::config::Endpoint;
use crate::connection::HttpClient;
use crate::error::Failure;
use crate::metrics::Metrics;
use crate::request::Attempt;
use crate::signature::Signer;
use crate::throttle::{Hold, Throttle};

/// The worker name in consumer lists and histories.
const NAME: &str = "push";
/// The time after which the messages of a crashed node are pushed again.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay for a message whose content could not be read.
const RELOAD_DELAY: Duration = Duration::from_secs(1);
/// The time allowed for reading a message, during which it holds memory that other namespaces may need.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of one attempt.
struct Outcome {
    result: Result<(), Failure>,
    /// Whether a request may have reached the endpoint and got no response. A later recall must report that.
    may_be_running: bool,
}

/// The state that all requests of a queue share.
pub struct Worker {
    pub client: Client,
    pub endpoint: Endpoint,
    pub http: HttpClient,
    pub signer: Signer,
    pub budget: QueueBudget,
    pub metrics: Metrics,
    /// The signal to abort all requests, whose leases would use up the concurrency of the queue's new URL.
    pub replaced: CancellationToken,
    pub hold: Hold,
}

impl Worker {
    /// Pushes messages until `stop` is cancelled, and then waits for the requests in flight.
    pub async fn run(self: &Arc<Self>, queue: String, stop: &CancellationToken) -> Result<(), Error> {
        let mut slots = Slots::new(self.budget.clone(), self.endpoint.concurrency);
        let mut throttle = Throttle::new(self.hold.clone(), self.endpoint.retry_after_max);
        let mut credit = throttle.limit(slots.credit());
        let mut options = ConsumeOptions::default().worker(NAME).credit(credit).session_timeout(SESSION_TIMEOUT);
        options.credit_max = self.endpoint.concurrency;
        options.memory = Some(self.budget.delivery_memory());
        // These outlive the consumer, because dropping a delivery before it would count as an attempt.
        let mut requests = JoinSet::<(Delivery, Slot, Outcome)>::new();
        let mut settlements = JoinSet::new();
        // `stop` must not interrupt this: a consumer that is not closed keeps its messages until its session times out.
        let mut consumer = self.client.consume(queue, options).await?;
        let mut is_stopping = false;
        while !is_stopping || !requests.is_empty() {
            let mut unsettled = None;
            tokio::select! {
                biased;
                Some(finished) = requests.join_next() => {
                    let (delivery, slot, outcome) = finished.map_err(|_| Error::Closed)?;
                    slots.release(slot, &outcome.result);
                    throttle.record(&outcome.result);
                    unsettled = Some((delivery, Some(outcome)));
                }
                () = stop.cancelled(), if !is_stopping => {
                    is_stopping = true;
                    consumer.cancel().await?;
                }
                Some(delivery) = consumer.next() => {
                    let mut delivery = match delivery {
                        // The requests in flight can be settled without the consumer.
                        Err(_) if is_stopping => continue,
                        delivery => delivery?,
                    };
                    if !stop.is_cancelled() && !self.hold.is_active() && let Some(slot) = slots.take() {
                        requests.spawn(self.clone().push(delivery, slot));
                    } else {
                        // Only a slot accounts for the memory of a message.
                        drop(take(&mut delivery.message));
                        unsettled = Some((delivery, None));
                    }
                }
                () = slots.adjust() => {}
                () = throttle.changed() => {}
            }
            // The credit changes first, because a settlement makes room for the next delivery.
            let wanted = throttle.limit(slots.credit());
            if !is_stopping && credit != wanted {
                credit = wanted;
                consumer.set_credit(credit).await?;
            }
            if let Some((delivery, outcome)) = unsettled {
                settlements.spawn(self.clone().settle(delivery, outcome));
            }
            while settlements.try_join_next().is_some() {}
        }
        drop(slots);
        while settlements.join_next().await.is_some() {}
        consumer.close().await
    }

    /// Makes one attempt.
    async fn push(self: Arc<Self>, mut delivery: Delivery, mut slot: Slot) -> (Delivery, Slot, Outcome) {
        let attempt = Attempt {
            handle: delivery.handle.clone(),
            message: take(&mut delivery.message),
            number: delivery.attempt,
            published_at_ms: delivery.published_at_ms,
            routing_key: take(&mut delivery.routing_key),
            group: take(&mut delivery.group),
        };
        let omitted_bytes = delivery.omitted_bytes as usize;
        // Connecting and loading take time, in which another request may have been answered with 429.
        let prepare = || async {
            let request = self.prepare(&attempt, omitted_bytes).await?;
            if self.hold.is_active() { Err(Failure::Held) } else { Ok(request) }
        };
        let mut may_be_running = false;
        let result = tokio::select! {
            biased;
            () = delivery.cancelled() => Err(Failure::Revoked),
            result = self.http.send(&mut slot.connection, &mut may_be_running, prepare) => result,
            () = self.replaced.cancelled() => Err(Failure::Replaced),
        };
        self.metrics.record(&result);
        (delivery, slot, Outcome { result, may_be_running })
    }

    /// Records the outcome of an attempt, or requeues the message if no attempt was made.
    async fn settle(self: Arc<Self>, delivery: Delivery, outcome: Option<Outcome>) {
        let may_be_running = outcome.as_ref().is_some_and(|outcome| outcome.may_be_running);
        let report = |failure: &Failure| FailureReport::from_error(failure).worker(NAME).may_be_running(may_be_running);
        let settled = match &outcome.map(|outcome| outcome.result) {
            Some(Err(Failure::Replaced | Failure::Held)) if may_be_running => delivery.requeue_running(None).await,
            Some(Err(Failure::Unreadable)) if may_be_running => delivery.requeue_running(Some(RELOAD_DELAY)).await,
            None | Some(Err(Failure::Replaced | Failure::Held)) => delivery.requeue().await,
            Some(Ok(())) => delivery.ack().await,
            Some(Err(Failure::Revoked)) => Ok(()),
            Some(Err(Failure::Unreadable)) => delivery.snooze(RELOAD_DELAY).await,
            Some(Err(failure @ (Failure::InvalidMessage(_) | Failure::Status { status: StatusCode::GONE, .. }))) => {
                delivery.reject_with_error(report(failure)).await
            }
            Some(Err(failure @ Failure::Status { retry_after, .. })) => {
                delivery.retry_after(self.endpoint.retry_after_max.min(*retry_after), report(failure)).await
            }
            Some(Err(failure)) => delivery.retry(report(failure)).await,
        };
        if let Err(error) = settled {
            tracing::debug!(%error, "cannot settle a pushed message");
        }
    }

    /// Builds a request. If the delivery omitted the message, first waits for memory and loads it.
    async fn prepare(self: &Arc<Self>, attempt: &Attempt, omitted_bytes: usize) -> Result<Request<Body>, Failure> {
        if omitted_bytes == 0 {
            return Ok(self.sign(attempt)?.map(|body| Body::Inline(Some(body))));
        }
        let flow = self.budget.upload_memory();
        // The message and its base64 encoding are in memory together.
        let admission = flow.clone().admit(omitted_bytes * 7 / 3).await;
        let request = Box::pin(self.clone().load(attempt.clone())).await?;
        let upload = |body| Upload { worker: self.clone(), attempt: attempt.clone(), loaded: Some(body) };
        Ok(request.map(|body| Body::stream(flow, admission, upload(body))))
    }

    /// Fetches the content that a delivery omitted, and builds its request.
    async fn load(self: Arc<Self>, mut attempt: Attempt) -> Result<Request<Bytes>, Failure> {
        let stored = timeout(LOAD_TIMEOUT, self.client.get_message(&attempt.handle)).await;
        let stored = stored.ok().and_then(Result::ok).ok_or(Failure::Unreadable)?;
        attempt.message = stored.message.unwrap_or_default();
        attempt.published_at_ms = stored.published_at_ms;
        attempt.routing_key = stored.routing_key;
        attempt.group = stored.group;
        // Encoding and signing a large body would stall the runtime.
        spawn_blocking(move || self.sign(&attempt)).await.map_err(|_| Failure::Unreadable)?
    }

    fn sign(&self, attempt: &Attempt) -> Result<Request<Bytes>, Failure> {
        attempt.request(&self.http.destination, &self.endpoint, &self.signer)
    }
}

/// A request body that can be rebuilt from the stored message.
struct Upload {
    worker: Arc<Worker>,
    attempt: Attempt,
    loaded: Option<Bytes>,
}

impl Payload for Upload {
    type Error = Failure;

    async fn load(&mut self) -> Result<Option<Bytes>, Failure> {
        match self.loaded.take() {
            Some(body) => Ok(Some(body)),
            None => Ok(Some(self.worker.clone().load(self.attempt.clone()).await?.into_body())),
        }
    }
}
