//! The `Receive` operation, which leases messages with optional long polling.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::clock::ClusterClock;
use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::ProposeError;
use dwell_consensus::raft::leadership::Tenure;
use dwell_machine::{Command, Delivery, Extend, Lease, Nack, Receive, Refusal, Reply};
use dwell_pools::ALLOWANCE_BYTES;
use dwell_pools::transit::{EXTEND_INTERVAL, Transit};
use dwell_proto::v1;
use futures::FutureExt as _;
use tokio::time::Instant;

use crate::broker::context::CallContext;
use crate::broker::dispatcher::Dispatcher;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::deliveries::DeliveryLoader;
use crate::broker::output::{HandlerOutput, MessageLimit, Output};
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::namespace::Namespace;
use crate::status::{overloaded, unavailable};

/// The maximum total size of the message bodies in one response. The first message is included even if it exceeds this
/// limit. By default, gRPC clients accept responses of up to 4 MiB.
const RECEIVE_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// How many times a long poll renews the queue's idle TTL within one TTL period. Renewing early prevents the queue from
/// expiring if a commit is slow.
const RENEWALS_PER_IDLE_TTL: u32 = 4;
/// The minimum interval between renewals of a queue's idle TTL. This limits the rate at which a long-polling call
/// writes log entries.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Handles `Receive` requests, including long polls.
#[derive(Clone)]
pub struct ReceiveHandler {
    executor: Executor,
    loader: DeliveryLoader,
    namespace: Namespace,
    clock: ClusterClock,
    dispatcher: Arc<Dispatcher>,
    stopping: Shutdown,
}

impl ReceiveHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            loader: DeliveryLoader::new(resources),
            namespace: resources.namespace.clone(),
            clock: resources.clock.clone(),
            dispatcher: resources.dispatcher.clone(),
            stopping: resources.stopping.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), queue = %request.queue))]
    pub async fn receive(
        &self,
        call: &CallContext,
        request: v1::ReceiveRequest,
    ) -> Result<HandlerOutput<v1::ReceiveResponse>, RequestError> {
        let flow = self.loader.flow(&call.principal);
        let limit = MessageLimit::new(&call.metadata)?;
        let (mut command, wait_ms) = validate::receive(request)?;
        command.bytes_max = RECEIVE_BYTES_MAX;
        let mut standing = self.executor.group().leader_lease();
        let (queue, mut leased) = self.receive_now(call, &command).await?;
        if leased.is_empty() && wait_ms > 0 {
            leased = self.wait_for_messages(call, &command, queue, Duration::from_millis(wait_ms)).await?;
            if leased.is_empty() {
                return Ok(HandlerOutput::Plain(v1::ReceiveResponse::default()));
            }
        }
        call.caller.audit().counted(leased.len() as u64);
        let bytes = leased.iter().map(|delivery| limit.size_of(delivery)).sum();
        let leases = leased.iter().map(|it| Lease { sequence: it.sequence, token: it.token }).collect();
        let requeue = Nack { queue: command.queue.clone(), leases, skip_attempt_count: true, ..Nack::default() };
        // Limit the wait for memory so that the leases do not expire in the meantime. An expired lease would count as a
        // failed delivery attempt.
        let expires_at_ms = leased.first().map_or(0, |delivery| delivery.deadline_ms);
        let wait_max = Duration::from_millis(expires_at_ms.saturating_sub(self.clock.now_ms()) / 2);
        let lease_timeout_ms = command.lease_timeout_ms;
        let load = move |handler: &ReceiveHandler| {
            let mut leased = leased.clone();
            handler.loader.prefetch(&mut leased, limit)?;
            let loaded =
                leased.into_iter().filter_map(|it| handler.loader.delivery(&command.queue, it, limit).transpose());
            loaded.collect::<Result<_, _>>().map(|deliveries| v1::ReceiveResponse { deliveries })
        };
        if bytes <= ALLOWANCE_BYTES {
            let response = load(self)?;
            standing.confirm().await?;
            return Ok(HandlerOutput::Plain(response));
        }
        let handler = self.clone();
        let (output, body) = Output::open(flow, standing, call.encoding);
        self.executor.group().spawn_serving(async move {
            let admission = tokio::select! {
                admission = tokio::time::timeout(wait_max, output.flow.clone().admit(bytes)) => admission.ok(),
                () = output.chunks.closed() => None,
            };
            let Some(admission) = admission else {
                // The client has not received the messages, so requeue them. Errors can be ignored, because the leases
                // will eventually time out.
                let _ = handler.executor.propose(Command::Nack(requeue)).await;
                let reason =
                    format!("no delivery memory for {bytes} bytes within {wait_max:?}, half of the lease: retry later");
                return output.end(Err(overloaded(reason))).await;
            };
            let handler = &handler;
            let output = &output;
            let send = async move {
                let sent = output.transfer(admission, || load(handler).map(|response| Some(vec![response]))).await;
                let is_queued = sent.is_ok();
                output.end(sent.map(drop)).await;
                is_queued
            };
            handler.escort(send, output, requeue, lease_timeout_ms).await;
        });
        Ok(HandlerOutput::Metered(body))
    }

    /// Runs `send`, which returns whether it queued the whole response, and waits until the response is written. Keeps
    /// the leases from expiring on a slow link, and proposes `requeue` if that link fails.
    async fn escort(
        &self,
        send: impl Future<Output = bool>,
        output: &Output<v1::ReceiveResponse>,
        requeue: Nack,
        lease_timeout_ms: u64,
    ) {
        let mut send = pin!(send.fuse());
        let mut transit = Transit::new(output.progress.clone());
        transit.push(());
        // Errors of proposals can be ignored, because the leases will eventually time out.
        while !transit.is_empty() {
            tokio::select! {
                is_queued = &mut send => if is_queued {
                    transit.queued();
                },
                () = tokio::time::sleep(EXTEND_INTERVAL) => {}
            }
            if output.chunks.is_closed() && transit.unsent().next().is_some() {
                if transit.is_slow() {
                    let _ = self.executor.propose(Command::Nack(requeue)).await;
                }
                return;
            }
            if transit.is_delayed() {
                let extend = Extend { queue: requeue.queue.clone(), leases: requeue.leases.clone(), lease_timeout_ms };
                let _ = self.executor.propose(Command::Extend(extend)).await;
            }
        }
    }

    /// Waits for messages to become ready and leases them, giving up after `wait`. The queue's idle TTL does not expire
    /// in the meantime.
    async fn wait_for_messages(
        &self,
        call: &CallContext,
        command: &Receive,
        queue: u64,
        wait: Duration,
    ) -> Result<Vec<Delivery>, RequestError> {
        let deadline = Instant::now() + wait;
        let mut waiter = self.dispatcher.waiter(queue);
        let mut tenure = Tenure::current(&self.executor.group().leadership);
        let mut renewal = self.renewal_interval(command, queue).await?;
        loop {
            // Every attempt restarts the queue's idle TTL. The first attempt also picks up messages that arrived before
            // the waiter was registered.
            let attempted = Instant::now();
            let (_, deliveries) = self.receive_now(call, command).await?;
            if !deliveries.is_empty() {
                waiter.wake_next();
                return Ok(deliveries);
            }
            if Instant::now() >= deadline {
                return Ok(Vec::new());
            }
            let next_attempt = renewal.map_or(deadline, |interval| deadline.min(attempted + interval));
            tokio::select! {
                has_changed = waiter.wait() => if has_changed {
                    renewal = self.renewal_interval(command, queue).await?;
                },
                () = tokio::time::sleep_until(next_attempt) => if renewal.is_none() {
                    return Ok(Vec::new());
                },
                () = tenure.ended() => return Err(ProposeError::NotLeader.into()),
                () = self.stopping.draining() => return Err(unavailable("this node is stopping").into()),
            }
        }
    }

    /// Returns the interval at which a long-polling call must renew the queue's idle TTL, or `None` if the queue has no
    /// idle TTL. Fails if the queue was deleted, even if a new queue has the same name.
    async fn renewal_interval(&self, command: &Receive, queue: u64) -> Result<Option<Duration>, RequestError> {
        let ttl_ms = self.executor.group().read(Consistency::Stale, move |machine| machine.idle_ttl_ms(queue)).await?;
        let ttl_ms = ttl_ms.ok_or_else(|| Refusal::QueueNotFound { queue: command.queue.clone() })?;
        Ok((ttl_ms > 0).then(|| RENEWAL_INTERVAL_MIN.max(Duration::from_millis(ttl_ms) / RENEWALS_PER_IDLE_TTL)))
    }

    async fn receive_now(&self, call: &CallContext, command: &Receive) -> Result<(u64, Vec<Delivery>), RequestError> {
        let Reply::Received { queue, deliveries } =
            self.executor.propose(call.pin(Command::Receive(command.clone()))?).await?
        else {
            return Err(RequestError::UnexpectedReply);
        };
        deliveries.iter().for_each(|delivery| self.dispatcher.delivered(delivery));
        Ok((queue, deliveries))
    }
}
