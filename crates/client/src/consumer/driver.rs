//! The background task that attaches a consumer to its queue and reconnects when the stream breaks.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Code, Status};

use super::command::{Command, Settle};
use super::leases::CREDIT_MAX;
use super::multiplexer::{ConsumerStream, SharedStreams};
use super::reconnects::Reconnects;
use super::settle_queue::SettleQueue;
use super::state::ConsumerState;
use crate::connection::attempt_error::AttemptError;
use crate::connection::backoff::Backoff;
use crate::connection::pool::Connection;
use crate::connection::retry::{Core, retry_after};
use crate::types::error::{Error, is_transient};

/// The maximum number of commands to batch before sending.
const BATCH_MAX: usize = 1024;
/// The length of an outage at which the first warning is logged. A leader election takes less time.
const FIRST_WARNING: Duration = Duration::from_secs(2);
/// The interval between further warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// The delay between attach attempts once an outage has lasted longer than the retry deadline.
const OUTAGE_DELAY: Duration = Duration::from_secs(1);

/// The parameters of a consumer's attach request.
#[derive(Debug)]
pub(super) struct Attachment {
    pub(super) queue: String,
    pub(super) consumer_id: String,
    pub(super) worker: String,
    pub(super) client_address: String,
    /// The consumer's current credit (prefetch count).
    pub(super) credit: u32,
    pub(super) session_timeout_ms: i64,
    pub(super) priority: i32,
    pub(super) exclusive: bool,
    pub(super) exclusive_owner: bool,
    pub(super) cancelled: bool,
    pub(super) supports_demand: bool,
    pub(super) reconnect_forever: bool,
}

pub(super) struct Driver {
    core: Arc<Core>,
    streams: Arc<SharedStreams>,
    attachment: Attachment,
    state: Arc<ConsumerState>,
    commands: mpsc::Receiver<Command>,
    settlements: SettleQueue,
    /// Whether a credit update needs to be sent.
    credit_changed: bool,
    /// Whether the last attach request exceeded a quota. The next one then asks for the minimum credit, so that the
    /// consumer keeps its session while it waits for more.
    is_over_quota: bool,
    backoff: Backoff,
    /// The channel that reports whether the consumer's initial attach succeeded.
    attached: Option<oneshot::Sender<Result<(), Error>>>,
    closing: Option<oneshot::Sender<Result<(), Error>>>,
    /// The number of attach requests sent. The server uses it to refuse a request that arrives after its retry.
    epoch: u64,
    /// A random number that distinguishes this consumer's epochs from those of others with the same consumer ID.
    instance_id: u64,
    /// The time at which to check for deliveries that the application has not taken.
    recheck_at: Option<Instant>,
    /// Set when the consumer follows a redirect to the leader, and cleared by the next response. Prevents redirect
    /// loops.
    moved: bool,
}

/// An error while attaching a consumer to its queue.
enum Failure {
    /// A retryable failure, with the server's retry-after hint if any.
    Transient { sent: bool, reason: AttemptError, hint: Option<Duration> },
    /// A permanent failure.
    Final(Error),
}

/// The reason a stream ended.
enum End {
    Broken(String),
    Moved,
    Closed,
    Final(Error),
}

impl Driver {
    pub(super) fn new(
        core: Arc<Core>,
        streams: Arc<SharedStreams>,
        attachment: Attachment,
        state: Arc<ConsumerState>,
        commands: mpsc::Receiver<Command>,
        attached: oneshot::Sender<Result<(), Error>>,
    ) -> Driver {
        Driver {
            core,
            streams,
            attachment,
            state,
            commands,
            settlements: SettleQueue::default(),
            credit_changed: false,
            is_over_quota: false,
            backoff: Backoff::default(),
            attached: Some(attached),
            closing: None,
            epoch: 0,
            instance_id: rand::random(),
            recheck_at: None,
            moved: false,
        }
    }

    /// Runs until the consumer is closed or fails permanently.
    pub(super) async fn run(mut self) {
        let result = self.run_to_end().await;
        if let Some(attached) = self.attached.take() {
            let _ = attached.send(result.clone());
        }
        if let Some(closing) = self.closing.take() {
            let _ = closing.send(result.clone());
        }
        self.state.end(result.err());
        // Dropping `self` closes the result channel of every pending ack and nack. Those requests are then retried as
        // unary RPCs.
    }

    async fn run_to_end(&mut self) -> Result<(), Error> {
        let mut reconnects = Reconnects::default();
        loop {
            let stream = self.attach_with_retries().await?;
            if let Some(attached) = self.attached.take() {
                let _ = attached.send(Ok(()));
            }
            let end = self.serve(stream).await;
            self.state.suspend();
            match end {
                End::Closed => return Ok(()),
                End::Final(error) => {
                    if error.reason() == Some(v1::ErrorReason::QueueNotFound) {
                        self.state.record_deletion();
                    }
                    return Err(error);
                }
                End::Moved => {}
                End::Broken(reason) => {
                    tracing::debug!(reason, consumer = self.attachment.consumer_id, "reattaching consumer");
                    if let Some(times) = reconnects.record() {
                        tracing::warn!(queue = self.attachment.queue, times, reason, "consumer keeps reconnecting");
                    }
                    tokio::time::sleep(self.backoff.next_delay(None)).await;
                }
            }
            self.settlements.stream_broke();
        }
    }

    /// Attaches the consumer. The first attach always has a deadline, so that a wrong address is reported.
    async fn attach_with_retries(&mut self) -> Result<ConsumerStream, Error> {
        let has_deadline = self.attached.is_some() || !self.attachment.reconnect_forever;
        let started = Instant::now();
        let deadline = self.core.options.retry_deadline;
        let mut perhaps_attached = false;
        let mut warn_after = FIRST_WARNING;
        let mut reason = AttemptError::default();
        loop {
            let attempt = self.attach().await;
            let queue = self.attachment.queue.as_str();
            let outage = started.elapsed();
            let (sent, failure, hint) = match attempt {
                Ok(stream) => {
                    if warn_after > FIRST_WARNING {
                        tracing::info!(queue, outage_s = outage.as_secs(), "consumer reconnected");
                    }
                    return Ok(stream);
                }
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Transient { sent, reason, hint }) => (sent, reason, hint),
            };
            perhaps_attached |= sent;
            reason.update(failure);
            let delay = self.backoff.next_delay(hint.or((outage >= deadline).then_some(OUTAGE_DELAY)));
            if has_deadline && outage + delay >= deadline {
                return Err(self.core.deadline_error(perhaps_attached, reason));
            }
            if !has_deadline && outage >= warn_after {
                tracing::warn!(queue, outage_s = outage.as_secs(), %reason, "consumer is disconnected; reconnecting");
                warn_after = outage + WARNING_INTERVAL;
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Makes one attempt to attach the consumer over a shared stream, and waits for the server's `Attached` response.
    async fn attach(&mut self) -> Result<ConsumerStream, Failure> {
        let connection = self.core.connect_for_stream().await;
        let connection = connection.map_err(|reason| Failure::Transient { sent: false, reason, hint: None })?;
        let core = self.core.clone();
        let max_wait = core.options.attempt_timeout;
        let deadline = Instant::now() + core.options.retry_deadline;
        match core.attempt_within(max_wait, deadline, self.attach_to(connection.clone())).await {
            Some(Ok(stream)) => Ok(stream),
            Some(Err(status)) => Err(self.attach_failed(&connection, &status)),
            None => {
                self.core.directory.unreachable(&connection.address);
                let reason = format!("{}: no response within {max_wait:?}", connection.address).into();
                Err(Failure::Transient { sent: true, reason, hint: None })
            }
        }
    }

    async fn attach_to(&mut self, connection: Connection) -> Result<ConsumerStream, Status> {
        let credit = match self.attachment.credit {
            _ if self.is_over_quota => 1,
            // Let the server validate the initial credit.
            credit if self.attached.is_some() => credit.max(1),
            credit => credit.clamp(1, CREDIT_MAX as u32),
        };
        self.epoch += 1;
        let attach = v1::Attach {
            is_pulled: false,
            queue: self.attachment.queue.clone(),
            consumer_id: self.attachment.consumer_id.clone(),
            worker: self.attachment.worker.clone(),
            client_address: self.attachment.client_address.clone(),
            // An exclusive owner receives no messages, so it must attach with zero credit.
            credit: if self.attachment.exclusive_owner { 0 } else { credit },
            paused: self.attachment.credit == 0 && !self.attachment.exclusive_owner,
            session_timeout_ms: self.attachment.session_timeout_ms,
            holding: self.state.holding(),
            priority: self.attachment.priority,
            exclusive: self.attachment.exclusive,
            exclusive_owner: self.attachment.exclusive_owner,
            queue_id: self.core.queue_id,
            cancelled: self.attachment.cancelled,
            supports_demand: self.attachment.supports_demand,
            reconnecting: self.attached.is_none(),
            epoch: self.epoch,
            instance_id: self.instance_id,
        };
        let mut stream = self.streams.attach(&self.core, connection, attach, self.state.clone());
        let attached = match stream.response().await? {
            Some(Response::Attached(attached)) => attached,
            Some(_) => return Err(Status::internal("expected `attached` as the first response from the server")),
            None => return Err(Status::unavailable("the server closed the consumer stream")),
        };
        self.is_over_quota = false;
        self.credit_changed = self.attachment.credit != credit && !self.attachment.exclusive_owner;
        self.state.lost(&attached.lost);
        self.settlements.lost(&self.state, &attached.lost);
        self.state.resume(stream.watchdog(), attached.on_demand);
        Ok(stream)
    }

    fn attach_failed(&mut self, connection: &Connection, status: &Status) -> Failure {
        if !is_transient(status) && status.code() != Code::ResourceExhausted {
            return Failure::Final(Error::from_status(status));
        }
        self.is_over_quota = status.code() == Code::ResourceExhausted;
        self.core.failed(connection, status);
        let reason = AttemptError::of_call(&connection.address, status);
        let sent = !reason.is_tls;
        Failure::Transient { sent, reason, hint: retry_after(status.metadata()) }
    }

    async fn serve(&mut self, mut stream: ConsumerStream) -> End {
        let connection = stream.connection().clone();
        if !self.moved && self.core.should_move(&connection) {
            self.moved = true;
            return End::Moved;
        }
        // This is set once the close request has been sent.
        let mut sent_all = false;
        // Do not preallocate, because many consumers are idle.
        let mut commands = Vec::new();
        let mut leader_reachable = pin!(self.core.clone().leader_reachable(&connection));
        let mut moving = false;
        loop {
            // Wait for outstanding responses before moving, because the outcome of a resent ack is unknown.
            if moving && !self.settlements.has_in_flight() {
                return End::Moved;
            }
            if !sent_all && !moving {
                sent_all = self.send(&stream);
            }
            tokio::select! {
                response = stream.response() => match response {
                    Ok(Some(response)) => {
                        if let Err(reason) = self.take(response) {
                            self.core.directory.not_ready(&connection.address);
                            return End::Broken(format!("{}: {reason}", connection.address));
                        }
                    }
                    Ok(None) if sent_all => return End::Closed,
                    Ok(None) => return End::Broken(format!("{}: consumer stream closed", connection.address)),
                    Err(status) => return self.stream_failed(&connection, &status),
                },
                count = self.commands.recv_many(&mut commands, BATCH_MAX), if !sent_all => {
                    // The command channel should never close, because `self.state` holds a sender.
                    if count == 0 {
                        return End::Closed;
                    }
                    commands.drain(..).for_each(|command| self.accept(command));
                }
                // The next loop iteration sends the requests.
                () = self.state.wait_for_work(self.recheck_at), if !sent_all && !moving => {}
                () = &mut leader_reachable, if !sent_all && !moving => moving = true,
            }
        }
    }

    fn accept(&mut self, command: Command) {
        match command {
            Command::Settle(settle) => self.settlements.push(settle),
            Command::SettleAll(settles) => settles.into_iter().for_each(|settle| self.settlements.push(settle)),
            Command::SetCredit(credit) => {
                self.attachment.credit = credit;
                self.credit_changed = true;
            }
            Command::Cancel => {
                self.attachment.credit = 0;
                self.attachment.cancelled = true;
                self.credit_changed = true;
            }
            Command::Close(answer) => self.closing = Some(answer),
        }
    }

    /// Sends pending requests. Returns `true` if they included the final close request.
    fn send(&mut self, stream: &ConsumerStream) -> bool {
        if std::mem::take(&mut self.credit_changed) {
            // Send the credit update before any acks or nacks. Otherwise the server would respond to them by delivering
            // more messages under the old credit limit.
            let total = self.attachment.credit;
            let cancel = self.attachment.cancelled;
            let credit = total.clamp(1, CREDIT_MAX as u32);
            let extra_credit = total.saturating_sub(credit);
            stream.send(Request::Credit(v1::SetCredit { credit, pause: total == 0, cancel, extra_credit }));
        }
        let work = self.state.take_work();
        self.recheck_at = work.recheck_at;
        work.dropped.into_iter().for_each(|lease| self.settlements.push(Settle::dropped(lease)));
        work.unclaimed.into_iter().for_each(|lease| self.settlements.push(Settle::unclaimed(lease)));
        self.settlements.requests().into_iter().for_each(|request| stream.send(request));
        // Demand follows the requeues, so that later messages do not overtake the returned ones.
        if work.demand && self.closing.is_none() {
            stream.send(Request::Demand(v1::Demand { count: 1 }));
        }
        let last = self.closing.is_some() && self.settlements.is_empty();
        if last {
            stream.send(Request::Close(v1::CloseConsumer {}));
        }
        last
    }

    fn take(&mut self, response: Response) -> Result<(), String> {
        self.backoff.reset();
        self.moved = false;
        match response {
            Response::Deliveries(deliveries) if self.closing.is_none() => self.state.deliver(deliveries.deliveries),
            Response::Settled(settled) => self.settlements.settled(&self.state, settled)?,
            Response::Revoked(revoked) => self.state.lost(&revoked.leases),
            Response::FlowChanged(flow) => self.state.set_mode(flow.on_demand),
            Response::Deliveries(_)
            | Response::Attached(_)
            | Response::Ended(_)
            | Response::Heartbeat(_)
            | Response::Pulled(_) => {}
        }
        Ok(())
    }

    fn stream_failed(&mut self, connection: &Connection, status: &Status) -> End {
        if is_transient(status) || status.code() == Code::ResourceExhausted {
            self.core.failed(connection, status);
            return End::Broken(AttemptError::of_call(&connection.address, status).to_string());
        }
        End::Final(Error::from_status(status))
    }
}
