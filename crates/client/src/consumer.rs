//! Streaming consumers that reconnect automatically.

pub(crate) mod delivery;
pub(crate) mod settlement;
mod command;
mod demand;
mod driver;
mod leases;
mod watchdog;
mod state;
mod settle_queue;
mod multiplexer;
mod reconnects;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_proto::v1;
use futures::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::config::options::{ConsumeOptions, random_id};
use crate::connection::retry::Core;
use crate::consumer::delivery::Delivery;
use crate::types::error::Error;
use crate::types::failure_report::worker_name;
use crate::types::message::milliseconds;

use self::command::Command;
use self::driver::{Attachment, Driver};
pub(crate) use self::multiplexer::SharedStreams;
use self::settlement::Settlement;
pub(crate) use self::state::ConsumerState;

/// The capacity of the channel that sends commands to the consumer's background task. Senders wait when it is full.
const COMMANDS: usize = 4096;

/// A stream of deliveries from a queue.
///
/// A client multiplexes up to 1000 consumers over each gRPC stream.
///
/// # Prefetching
///
/// A consumer normally buffers up to [`ConsumeOptions::credit`] messages. If its queue has a work timeout, a rate limit
/// or a concurrency limit, it instead requests a message only when it is polled. Poll it only when the application can
/// start the work: for example, acquire a semaphore permit before calling [`Consumer::next`], not after.
///
/// A requested message that the application does not take within 50 ms is requeued without counting an attempt. The
/// next one is kept for longer (up to 30 seconds or half the work timeout), so that periodic polling makes progress.
///
/// # Reconnection
///
/// If the stream breaks, the consumer reconnects, switching nodes if necessary. By default, it
/// [never gives up](ConsumeOptions::reconnect_forever), and logs a warning through `tracing` every 30 seconds. It keeps
/// its consumer ID, and keeps its leases unless the session times out. Buffered deliveries are withheld until the
/// server has confirmed their leases. The same happens if the process was suspended, or its runtime blocked, for the
/// session timeout (at least 2 seconds).
///
/// # Shutdown
///
/// [`Consumer::close`] requeues all unsettled messages immediately. If the consumer is dropped instead, the messages
/// stay leased until the session times out, and deliveries that were already yielded can still be settled. In both
/// cases, the messages are requeued without counting a delivery attempt.
///
/// If the process dies, the server counts a delivery attempt only for the messages that the application is known to
/// have received, plus the next message in line. Other prefetched messages are requeued without counting an attempt.
#[derive(Debug)]
pub struct Consumer {
    consumer_id: String,
    state: Arc<ConsumerState>,
    retry_deadline: std::time::Duration,
    _running: DropGuard,
}

impl Consumer {
    pub(crate) async fn start(
        core: Arc<Core>,
        streams: Arc<SharedStreams>,
        queue: String,
        options: ConsumeOptions,
    ) -> Result<Consumer, Error> {
        let consumer_id = options.consumer_id.unwrap_or_else(random_id);
        let attachment = Attachment {
            queue: queue.clone(),
            consumer_id: consumer_id.clone(),
            worker: worker_name(options.worker.as_deref()),
            client_address: core.forwarded_for.map(|address| address.to_string()).unwrap_or_default(),
            credit: options.credit,
            session_timeout_ms: milliseconds(options.session_timeout),
            priority: options.priority,
            exclusive: options.exclusive,
            exclusive_owner: options.exclusive_owner,
            cancelled: false,
            supports_demand: !options.always_prefetch,
            reconnect_forever: options.reconnect_forever,
        };
        let (commands, receiver) = mpsc::channel(COMMANDS);
        let retry_deadline = core.options.retry_deadline;
        let state = Arc::new(ConsumerState::new(
            core.clone(),
            queue,
            options.credit.max(options.credit_max),
            options.memory,
            commands,
        ));
        let running = CancellationToken::new();
        let (attached, answer) = oneshot::channel();
        let driver = Driver::new(core, streams, attachment, state.clone(), receiver, attached);
        let stopped = running.clone();
        tokio::spawn(async move { stopped.run_until_cancelled_owned(driver.run()).await });
        // From here on, dropping this future also drops the guard, which stops the consumer's background task.
        let running = running.drop_guard();
        answer.await.map_err(|_| Error::Closed)??;
        Ok(Consumer { consumer_id, state, retry_deadline, _running: running })
    }

    /// Returns the consumer ID, which can be used to resume the session.
    pub fn consumer_id(&self) -> &str {
        &self.consumer_id
    }

    /// Returns `true` if the consumer will receive no more deliveries.
    pub(crate) fn has_ended(&self) -> bool {
        self.state.has_ended()
    }

    /// Returns `true` if the queue was deleted while the consumer was attached.
    pub(crate) fn saw_deletion(&self) -> bool {
        self.state.saw_deletion()
    }

    /// Waits for the next delivery. Returns `None` once the consumer has terminated.
    ///
    /// # Errors
    ///
    /// Any error terminates the consumer.
    ///
    /// - [`Error::NotFound`] if the queue was deleted.
    /// - [`Error::Displaced`] if another consumer attached with the same ID.
    /// - [`Error::Unavailable`] or [`Error::Timeout`] if no node was reachable within the retry deadline, and
    ///   [`ConsumeOptions::reconnect_forever`] is disabled.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<Result<Delivery, Error>> {
        let _receiving = self.state.receiving();
        std::future::poll_fn(|context| self.poll_delivery(context)).await
    }

    fn poll_delivery(&self, context: &mut Context<'_>) -> Poll<Option<Result<Delivery, Error>>> {
        self.state.poll_next(context).map_ok(|(delivery, at)| Delivery::consumed(delivery, at, self.state.clone()))
    }

    /// Sets the maximum number of unacknowledged messages. Zero pauses delivery.
    ///
    /// The consumer keeps the messages that it already holds, and receives more only while it is below the new limit.
    ///
    /// # Errors
    ///
    /// - [`Error::InvalidArgument`] if `credit` exceeds both the initial credit and
    ///   [`credit_max`](ConsumeOptions::credit_max).
    /// - [`Error::Closed`] if the consumer has terminated.
    pub async fn set_credit(&self, credit: u32) -> Result<(), Error> {
        let credit_max = self.state.credit_max();
        if credit as usize > credit_max {
            let problem =
                format!("`credit` must be at most {credit_max} (got {credit}); raise `ConsumeOptions::credit_max`");
            return Err(Error::InvalidArgument(problem.into()));
        }
        self.state.command(Command::SetCredit(credit)).await.map_err(|_| Error::Closed)
    }

    /// Returns a future that completes once the cluster has applied the earlier changes of credit, and so has leased
    /// the messages that they allow. The deliveries themselves can arrive shortly afterward.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Timeout`] if the retry deadline expires.
    pub fn flush(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let state = self.state.clone();
        async move {
            // Extending a lease that cannot exist changes nothing, but is applied in order.
            match state.settle(v1::Lease::default(), Settlement::Extend { lease_timeout_ms: 0 }).await {
                Err(Error::LeaseLost) => Ok(()),
                result => result,
            }
        }
    }

    /// Permanently stops delivery to this consumer, so that another consumer can take over as the queue's single active
    /// consumer or exclusive consumer.
    ///
    /// Messages that were already delivered can still be acknowledged, nacked or rejected until the consumer is closed.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Closed`] if the consumer has terminated.
    pub async fn cancel(&self) -> Result<(), Error> {
        self.state.command(Command::Cancel).await.map_err(|_| Error::Closed)
    }

    /// Closes the consumer.
    ///
    /// Waits for in-flight acks, nacks and rejects to complete. Then immediately requeues all remaining leased
    /// messages, including those that the application has already received.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Timeout`] if the retry deadline expires. If the consumer had already failed, returns that
    /// error.
    pub async fn close(self) -> Result<(), Error> {
        let (answer, closed) = oneshot::channel();
        let closing = async {
            match self.state.command(Command::Close(answer)).await {
                Ok(()) => closed.await.unwrap_or(Err(Error::Closed)),
                Err(_) => Err(self.state.take_end().unwrap_or(Error::Closed)),
            }
        };
        let timeout = || Error::Timeout { deadline: self.retry_deadline, cause: "closing the consumer".into() };
        tokio::time::timeout(self.retry_deadline, closing).await.unwrap_or_else(|_| Err(timeout()))
    }
}

impl Stream for Consumer {
    type Item = Result<Delivery, Error>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_delivery(context)
    }
}
