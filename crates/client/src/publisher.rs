//! A publisher that streams messages to the server, waits for confirms, and retries without creating duplicates.

mod backlog;
mod driver;
mod batch_size;
mod request;
mod window;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_proto::api::MESSAGE_BYTES_MAX;
use dwell_proto::v1;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::config::options::{PublisherOptions, random_id};
use crate::connection::retry::Core;
use crate::types::error::{Error, all_stored};
use crate::types::message::{PublishMessage, encoded_bytes};
use crate::types::published::{PublishOutcome, Published};
use crate::types::trace;

use self::driver::Driver;
use self::request::{Capacity, Request, Waiter};

/// The maximum number of unconfirmed requests. It equals the number of results that the server keeps per producer to
/// deduplicate retries.
const WINDOW: usize = 256;
/// The maximum number of unconfirmed messages from `submit_one`. It can exceed `WINDOW` because many such messages are
/// batched into one request.
const SINGLES: usize = 8192;
/// The maximum total size of unconfirmed messages, in units of [`BYTES_UNIT`].
const BYTES_UNITS: u32 = 64 * 1024;
/// The number of bytes that one semaphore permit represents. Counting KiB instead of bytes keeps the number of permits
/// within the limit on 32-bit platforms.
const BYTES_UNIT: usize = 1024;

/// A handle for publishing messages over one stream.
///
/// Clones share the stream and can be used concurrently. Submitted messages are still sent after the last clone is
/// dropped.
///
/// # Ordering and retries
///
/// Requests take effect in submission order. This holds even if the publisher combines them into a batch that is
/// rejected and has to be resent in parts. If the stream breaks, all unconfirmed requests are resent in order before
/// any new ones. They keep their sequence numbers, so the server does not store them twice.
#[derive(Debug, Clone)]
pub struct Publisher {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    core: Arc<Core>,
    submissions: mpsc::Sender<Request>,
    requests: Arc<Semaphore>,
    singles: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    backpressure: watch::Receiver<Option<String>>,
}

impl Publisher {
    pub(crate) fn start(core: Arc<Core>, options: PublisherOptions) -> Publisher {
        // The channel has one slot for each submission that the semaphores allow, so sending to it never blocks.
        let (submissions, receiver) = mpsc::channel(WINDOW + SINGLES);
        let producer_id = options.producer_id.unwrap_or_else(random_id);
        let (exhausted, backpressure) = watch::channel(None);
        tokio::spawn(Driver::new(core.clone(), producer_id, options.wait_for_capacity, receiver, exhausted).run());
        let shared = Shared {
            core,
            backpressure,
            submissions,
            requests: Arc::new(Semaphore::new(WINDOW)),
            singles: Arc::new(Semaphore::new(SINGLES)),
            bytes: Arc::new(Semaphore::new(BYTES_UNITS as usize)),
        };
        Publisher { shared: Arc::new(shared) }
    }

    /// Submits 1 to 1000 messages as one atomic request. Returns a [`Confirm`] future that resolves to the result.
    ///
    /// Applies backpressure by waiting while 256 requests or 64 MiB are unconfirmed. Dropping the confirm does not
    /// cancel the request.
    ///
    /// # Errors
    ///
    /// This method returns [`Error::Closed`] if the publisher has shut down, and [`Error::InvalidArgument`] if the
    /// request is too large to send. All other errors come from the confirm.
    ///
    /// These errors guarantee that no message was stored:
    ///
    /// - [`Error::NotFound`], if a queue or exchange does not exist.
    /// - [`Error::Unroutable`], if a mandatory message is not routed to any queue.
    /// - [`Error::InvalidArgument`] or [`Error::ResourceExhausted`], if a limit is exceeded.
    /// - [`Error::Unavailable`], if the request was never sent.
    ///
    /// These errors mean that the messages may have been stored:
    ///
    /// - [`Error::Timeout`], if the request was sent but not confirmed.
    /// - [`Error::Unknown`], if credentials expired or a permission was revoked after the request was sent.
    ///
    /// If the request is accepted but a message is not stored, the confirm returns [`Error::Unroutable`],
    /// [`Error::Rejected`] or [`Error::NotAllStored`]. Use [`Confirm::outcomes`] to get per-message outcomes instead.
    pub async fn publish(&self, messages: Vec<PublishMessage>) -> Result<Confirm, Error> {
        self.submit(messages, &self.shared.requests, false).await
    }

    /// Submits one message. Returns a [`Confirm`] future that resolves to the result.
    ///
    /// Pending messages are batched into one request if they all go directly to queues or all go to the same exchange.
    /// The publisher never waits for a batch to fill up. To apply backpressure, this method waits if 8192 individually
    /// submitted messages or 64 MiB of data are still unconfirmed.
    pub async fn submit_one(&self, message: PublishMessage) -> Result<Confirm, Error> {
        self.submit(vec![message], &self.shared.singles, true).await
    }

    /// Submits one message with [`Publisher::submit_one`] and waits for its confirm.
    pub async fn publish_one(&self, message: PublishMessage) -> Result<Published, Error> {
        let published = self.submit_one(message).await?.await?;
        published.into_iter().next().ok_or_else(|| Error::Server {
            code: tonic::Code::Internal,
            failure: "the confirm contains no result for the message".into(),
        })
    }

    /// Returns a receiver that reports backpressure from the cluster.
    ///
    /// The receiver holds the server's error message while the cluster is rejecting publishes for lack of capacity, and
    /// `None` at other times. Backpressure can be caused by low memory, low disk space or a brief spike in the number
    /// of in-flight requests.
    pub fn backpressure(&self) -> watch::Receiver<Option<String>> {
        self.shared.backpressure.clone()
    }

    /// Returns `true` if the publisher is unusable because the runtime that it was created on has shut down.
    pub fn is_closed(&self) -> bool {
        self.shared.submissions.is_closed()
    }

    async fn submit(
        &self,
        messages: Vec<PublishMessage>,
        places: &Arc<Semaphore>,
        mergeable: bool,
    ) -> Result<Confirm, Error> {
        let mut messages: Vec<v1::PublishMessage> = messages.into_iter().map(PublishMessage::into_proto).collect();
        // Capture the trace context before the first await, because the current context may be different afterward.
        if let Some(headers) = trace::Headers::current() {
            messages.iter_mut().for_each(|message| headers.inject(message));
        }
        let bytes = messages.iter().map(encoded_bytes).sum::<usize>();
        if bytes >= MESSAGE_BYTES_MAX {
            return Err(Error::InvalidArgument(
                format!(
                    "`messages` must total less than {} MiB per request (got {bytes} bytes)",
                    MESSAGE_BYTES_MAX >> 20
                )
                .into(),
            ));
        }
        // If a single request is larger than the limit on unconfirmed bytes, it takes all the permits and is sent
        // alone.
        let units = u32::try_from(bytes.div_ceil(BYTES_UNIT)).unwrap_or(BYTES_UNITS).min(BYTES_UNITS);
        let byte_capacity = self.shared.bytes.clone().acquire_many_owned(units).await.map_err(|_| Error::Closed)?;
        let place = places.clone().acquire_owned().await.map_err(|_| Error::Closed)?;
        let deadline = Instant::now() + self.shared.core.options.retry_deadline;
        let (answer, receiver) = oneshot::channel();
        if let Err(error) = self.shared.core.wait_for_fence(deadline).await {
            // This publish has failed, but the publisher remains usable. Sending cannot fail while `receiver` is here.
            let _ = answer.send(Err(error));
            return Ok(Confirm { answer: receiver });
        }

        let room = Capacity { _place: place, _bytes: byte_capacity };
        let waiter = Waiter::new(messages.len(), deadline, answer, room);
        // Messages are batched by queue or by exchange, so a message addressed directly to several queues cannot be
        // batched.
        let names_several =
            |message: &v1::PublishMessage| message.exchange.is_empty() && !message.additional_routing_keys.is_empty();
        let mergeable = mergeable && !messages.iter().any(names_several);
        let request = Request::new(messages, bytes, waiter, mergeable);
        self.shared.submissions.send(request).await.map_err(|_| Error::Closed)?;
        Ok(Confirm { answer: receiver })
    }
}

/// A future that resolves once the server has confirmed a publish request.
///
/// It returns one [`Published`] per message, in order, or an error if any message was not stored. Use
/// [`Confirm::outcomes`] for per-message outcomes. See [`Publisher::publish`] for the possible errors.
#[derive(Debug)]
#[must_use = "await the confirm to check that the messages were stored"]
pub struct Confirm {
    answer: oneshot::Receiver<Result<Vec<PublishOutcome>, Error>>,
}

impl Confirm {
    /// Waits for the confirm and returns the outcome of each message, in order.
    ///
    /// # Errors
    ///
    /// Fails only if the whole request was rejected or its outcome is unknown.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn outcomes(&mut self) -> Result<Vec<PublishOutcome>, Error> {
        (&mut self.answer).await.unwrap_or(Err(Error::Closed))
    }
}

impl Future for Confirm {
    type Output = Result<Vec<Published>, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.answer).poll(context);
        answer.map(|answer| answer.unwrap_or(Err(Error::Closed)).and_then(all_stored))
    }
}
