//! The consumer of one push queue.

use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_client::{Client, ConsumeOptions, Consumer, Delivery, Error, FailureReport};
use dwell_pools::{Share, guarded};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;

use crate::budget::{Holder, QueueBudget, Slot};
use crate::config::Endpoint;
use crate::connection::HttpClient;
use crate::error::Failure;
use crate::metrics::Metrics;
use crate::request::Payload;
use crate::signature::Signer;

/// The worker name in consumer lists and histories.
const NAME: &str = "push";
/// The time after which the messages of a crashed node are pushed again.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay for a message whose content could not be read.
const RELOAD_DELAY: Duration = Duration::from_secs(1);

/// The resources that one request holds.
struct Resources {
    slot: Slot,
    memory: Option<Share<Holder>>,
    concurrency: OwnedSemaphorePermit,
}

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

    /// Starts a request for each delivery. Keeps a delivery in `waiting` until it has its resources.
    async fn dispatch(
        self: &Arc<Self>,
        consumer: &mut Consumer,
        requests: &mut JoinSet<()>,
        waiting: &mut Option<Delivery>,
    ) -> Result<(), Error> {
        let permits = Arc::new(Semaphore::new(self.endpoint.concurrency as usize));
        // The permit comes first, because rate limits and work timeouts count from when the consumer is polled.
        while let Ok(concurrency) = permits.clone().acquire_owned().await {
            let delivery = consumer.next().await.ok_or(Error::Closed)??;
            let bytes = waiting.insert(delivery).message_bytes();
            let memory = self.budget.reserve(bytes).await;
            let resources = Resources { slot: self.budget.acquire().await, memory, concurrency };
            let (worker, delivery) = (self.clone(), waiting.take().expect("the delivery should still be waiting"));
            requests.spawn(async move {
                if let Err(error) = worker.push(delivery, resources).await {
                    tracing::debug!(%error, "cannot settle a pushed message");
                }
            });
            while requests.try_join_next().is_some() {}
        }
        Ok(())
    }

    /// Makes one attempt and settles the delivery.
    async fn push(self: &Arc<Self>, mut delivery: Delivery, resources: Resources) -> Result<(), Error> {
        let Resources { mut slot, memory, concurrency } = resources;
        let Ok(payload) = self.load(&mut delivery).await else { return delivery.snooze(RELOAD_DELAY).await };
        let started = Instant::now();
        let result = tokio::select! {
            biased;
            () = delivery.cancelled() => return Ok(()),
            result = self.post(payload, &mut slot, memory) => result,
        };
        self.metrics.record(&result, started.elapsed());
        self.budget.release(slot);
        drop(concurrency);

        let Err(failure) = result else { return delivery.ack().await };
        let report = FailureReport::from_error(&failure).worker(NAME);
        match failure {
            Failure::InvalidMessage(_) => delivery.reject_with_error(report).await,
            Failure::Status { retry_after, .. } => {
                delivery.retry_after(retry_after.min(self.endpoint.retry_after_max), report).await
            }
            _ => delivery.retry(report).await,
        }
    }

    /// Moves the content out of a delivery, after fetching it if it was omitted to save memory.
    async fn load(&self, delivery: &mut Delivery) -> Result<Payload, Error> {
        if delivery.omitted_bytes > 0 {
            let stored = Box::pin(self.client.get_message(&delivery.handle)).await?;
            delivery.message = stored.message.unwrap_or_default();
            delivery.published_at_ms = stored.published_at_ms;
            delivery.routing_key = stored.routing_key;
            delivery.group = stored.group;
        }
        Ok(Payload {
            handle: delivery.handle.clone(),
            message: take(&mut delivery.message),
            attempt: delivery.attempt,
            published_at_ms: delivery.published_at_ms,
            routing_key: take(&mut delivery.routing_key),
            group: take(&mut delivery.group),
        })
    }

    async fn post(
        self: &Arc<Self>,
        payload: Payload,
        slot: &mut Slot,
        memory: Option<Share<Holder>>,
    ) -> Result<(), Failure> {
        let worker = self.clone();
        let build = move || payload.into_request(&worker.http.destination, worker.endpoint.format, &worker.signer);
        let request = match memory {
            None => build()?,
            // Encoding and signing a large body would stall the runtime. Its memory is released once it is written,
            // so an endpoint that is slow to answer holds none.
            Some(memory) => {
                let building = spawn_blocking(move || build().map(|request| request.map(|body| guarded(body, memory))));
                building.await.map_err(std::io::Error::from)??
            }
        };
        self.http.send(&mut slot.connection, request).await
    }
}
