//! The consumer of one push queue.

use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dwell_client::{Client, ConsumeOptions, Consumer, Delivery, Error, FailureReport};
use dwell_pools::Payload;
use http::Request;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::budget::{QueueBudget, Slot};
use crate::config::Endpoint;
use crate::connection::HttpClient;
use crate::error::Failure;
use crate::metrics::Metrics;
use crate::request::Attempt;
use crate::signature::Signer;

/// The worker name in consumer lists and histories.
const NAME: &str = "push";
/// The time after which the messages of a crashed node are pushed again.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay for a message whose content could not be read.
const RELOAD_DELAY: Duration = Duration::from_secs(1);
/// The time allowed for reading a message, during which it holds memory that other namespaces may need.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that all requests of a queue share.
pub struct Worker {
    pub client: Client,
    pub endpoint: Endpoint,
    pub http: HttpClient,
    pub signer: Signer,
    pub budget: QueueBudget,
    pub metrics: Metrics,
}

impl Worker {
    /// Pushes messages until `stop` is cancelled, and then waits for the requests in flight.
    pub async fn run(self: &Arc<Self>, queue: String, stop: &CancellationToken) -> Result<(), Error> {
        // The extra credit keeps the connections busy while acknowledgements are committed.
        let credit = self.endpoint.concurrency.saturating_mul(2);
        let mut options = ConsumeOptions::default().worker(NAME).credit(credit).session_timeout(SESSION_TIMEOUT);
        options.memory = Some(self.budget.prefetch_memory());
        let Some(attached) = stop.run_until_cancelled(self.client.consume(queue, options)).await else { return Ok(()) };
        // These outlive the consumer, because dropping a delivery before it would count as an attempt.
        let (mut requests, mut waiting) = (JoinSet::new(), None);
        let mut consumer = attached?;
        stop.run_until_cancelled(self.dispatch(&mut consumer, &mut requests, &mut waiting)).await.transpose()?;
        consumer.cancel().await?;
        while requests.join_next().await.is_some() {}
        consumer.close().await
    }

    /// Starts a request for each delivery. Keeps a delivery in `waiting` until it has a connection slot.
    async fn dispatch(
        self: &Arc<Self>,
        consumer: &mut Consumer,
        requests: &mut JoinSet<()>,
        waiting: &mut Option<Delivery>,
    ) -> Result<(), Error> {
        let permits = Arc::new(Semaphore::new(self.endpoint.concurrency as usize));
        // The permit comes first, because rate limits and work timeouts count from when the consumer is polled.
        while let Ok(concurrency) = permits.clone().acquire_owned().await {
            *waiting = Some(consumer.next().await.ok_or(Error::Closed)??);
            let slot = self.budget.acquire().await;
            let (worker, delivery) = (self.clone(), waiting.take().expect("the delivery should still be waiting"));
            requests.spawn(async move {
                if let Err(error) = worker.push(delivery, slot, concurrency).await {
                    tracing::debug!(%error, "cannot settle a pushed message");
                }
            });
            while requests.try_join_next().is_some() {}
        }
        Ok(())
    }

    /// Makes one attempt and settles the delivery.
    async fn push(
        self: &Arc<Self>,
        mut delivery: Delivery,
        mut slot: Slot,
        concurrency: OwnedSemaphorePermit,
    ) -> Result<(), Error> {
        let attempt = Attempt {
            handle: delivery.handle.clone(),
            message: take(&mut delivery.message),
            number: delivery.attempt,
            published_at_ms: delivery.published_at_ms,
            routing_key: take(&mut delivery.routing_key),
            group: take(&mut delivery.group),
        };
        let (omitted_bytes, started) = (delivery.omitted_bytes as usize, Instant::now());
        let result = tokio::select! {
            biased;
            () = delivery.cancelled() => return Ok(()),
            result = self.http.send(&mut slot.connection, || self.prepare(&attempt, omitted_bytes)) => result,
        };
        self.metrics.record(&result, started.elapsed());
        self.budget.release(slot, matches!(result, Err(Failure::Timeout(_))));
        drop((attempt, concurrency));

        let Err(failure) = result else { return delivery.ack().await };
        let report = FailureReport::from_error(&failure).worker(NAME);
        match failure {
            Failure::Unreadable => delivery.snooze(RELOAD_DELAY).await,
            Failure::InvalidMessage(_) => delivery.reject_with_error(report).await,
            Failure::Status { retry_after, .. } => {
                delivery.retry_after(retry_after.min(self.endpoint.retry_after_max), report).await
            }
            _ => delivery.retry(report).await,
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
        attempt.request(&self.http.destination, self.endpoint.format, &self.signer)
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
