//! State shared between a consumer, its deliveries and its background task.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use bytes::Bytes;
use dwell_pools::{Flow, Reservation};
use dwell_proto::v1;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, oneshot};

use super::command::{Command, Settle};
use crate::connection::retry::Core;
use crate::consumer::settlement::{LEASES_MAX, Settlement, UnarySettler};
use crate::types::error::Error;
use crate::types::message::since_epoch_ms;

/// The API's limit on a consumer's credit, excluding extra credit.
pub(super) const CREDIT_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) struct ConsumerState {
    core: Arc<Core>,
    commands: mpsc::Sender<Command>,
    /// Sends acks and nacks as unary RPCs after the consumer's stream has closed.
    unary: UnarySettler,
    credit_max: usize,
    memory: Option<Flow>,
    state: Mutex<State>,
    reader: AtomicWaker,
    /// Notified when a delivery is dropped without being acknowledged, nacked or rejected.
    dropping: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Buffered deliveries that the application has not received yet. The consumer's credit normally bounds this
    /// buffer; see [`State::drop_stale`].
    waiting: VecDeque<(v1::Delivery, SystemTime, Option<Arc<Reservation>>)>,
    /// The lease token of each message that this consumer holds, keyed by sequence number. This covers buffered
    /// messages and every unsettled [`crate::Delivery`] that the application still has.
    held: FxHashMap<u64, u64>,
    /// The leases that must be nacked because their deliveries were dropped.
    dropped: Vec<v1::Lease>,
    /// The lease token of the latest delivery passed to the application.
    started: u64,
    ended: bool,
    end: Option<Error>,
}

impl ConsumerState {
    pub(super) fn new(
        core: Arc<Core>,
        queue: String,
        credit_max: u32,
        memory: Option<Flow>,
        commands: mpsc::Sender<Command>,
    ) -> ConsumerState {
        let unary = UnarySettler::new(core.clone(), queue);
        let state = Mutex::default();
        let (reader, dropping) = (AtomicWaker::new(), Notify::new());
        ConsumerState { core, commands, unary, credit_max: credit_max as usize, memory, state, reader, dropping }
    }

    /// Returns the upper limit on this consumer's credit (prefetch count).
    pub(super) fn credit_max(&self) -> usize {
        self.credit_max
    }

    /// Buffers incoming deliveries, skipping duplicates.
    pub(super) fn deliver(&self, mut deliveries: Vec<v1::Delivery>) {
        let reservation = self.memory.as_ref().map(|flow| Arc::new(reserve_or_omit(flow, &mut deliveries)));
        let received_at = SystemTime::now();
        let mut state = self.state.lock();
        for delivery in deliveries {
            let lease = delivery_lease(&delivery);
            match state.held.insert(lease.sequence, lease.token) {
                Some(token) if token == lease.token => continue,
                // The message was redelivered with a new lease token, so discard any buffered delivery with the old
                // token.
                Some(_) => state.waiting.retain(|(waiting, ..)| delivery_lease(waiting).sequence != lease.sequence),
                None => {}
            }
            state.waiting.push_back((delivery, received_at, reservation.clone()));
            state.drop_stale(self.credit_max, since_epoch_ms(received_at));
        }
        drop(state);
        self.reader.wake();
    }

    /// Returns the leases that this consumer still holds. They are reported to the server on reconnect.
    pub(super) fn holding(&self) -> Vec<v1::Lease> {
        let state = self.state.lock();
        let mut leases: Vec<_> = state.held.iter().map(|(&sequence, &token)| v1::Lease { sequence, token }).collect();
        leases.sort_unstable_by_key(|lease| lease.sequence);
        leases
    }

    /// Stops tracking leases that the server reported as lost, and discards any buffered deliveries for them.
    pub(super) fn lost(&self, leases: &[v1::Lease]) {
        let mut state = self.state.lock();
        for lease in leases {
            state.release(lease);
        }
        let mut waiting = std::mem::take(&mut state.waiting);
        waiting.retain(|(delivery, ..)| state.holds(&delivery_lease(delivery)));
        state.waiting = waiting;
    }

    /// Stops tracking a lease after its message has been acknowledged, nacked or rejected.
    pub(crate) fn forget(&self, lease: &v1::Lease) {
        self.state.lock().release(lease);
    }

    /// Schedules a nack if the application dropped a delivery without settling it. Otherwise the message would stay
    /// leased forever.
    pub(crate) fn drop_delivery(&self, lease: &v1::Lease) {
        let mut state = self.state.lock();
        if state.holds(lease) {
            state.dropped.push(*lease);
            self.dropping.notify_one();
        }
    }

    /// Waits until the application drops a delivery without settling it. This method is cancel safe.
    pub(super) async fn delivery_dropped(&self) {
        self.dropping.notified().await;
    }

    /// Removes and returns the leases of dropped deliveries. The consumer still holds these leases until they are
    /// nacked.
    pub(super) fn take_dropped(&self) -> Vec<v1::Lease> {
        std::mem::take(&mut self.state.lock().dropped)
    }

    /// Returns the leases of dropped deliveries without draining the list.
    pub(super) fn dropped(&self) -> Vec<v1::Lease> {
        self.state.lock().dropped.clone()
    }

    /// Returns the lease token of the latest delivery passed to the application, or 0 if there has been no delivery.
    pub(super) fn started(&self) -> u64 {
        self.state.lock().started
    }

    /// Marks the consumer as terminated and wakes the task that is waiting for the next delivery.
    pub(super) fn end(&self, error: Option<Error>) {
        let mut state = self.state.lock();
        state.ended = true;
        state.end = error;
        drop(state);
        self.reader.wake();
    }

    /// Returns `true` once [`ConsumerState::end`] has been called.
    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().ended
    }

    /// Removes and returns the error that terminated the consumer, if any.
    pub(super) fn take_end(&self) -> Option<Error> {
        self.state.lock().end.take()
    }

    pub(super) fn poll_next(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<(v1::Delivery, SystemTime), Error>>> {
        self.reader.register(context.waker());
        let mut state = self.state.lock();
        if let Some((delivery, received_at, _)) = state.waiting.pop_front() {
            state.started = state.started.max(delivery.token);
            return Poll::Ready(Some(Ok((delivery, received_at))));
        }
        match (state.ended, state.end.take()) {
            (true, error) => Poll::Ready(error.map(Err)),
            (false, _) => Poll::Pending,
        }
    }

    pub(super) async fn command(&self, command: Command) -> Result<(), mpsc::error::SendError<Command>> {
        self.commands.send(command).await
    }

    /// Sends an ack, nack, reject or lease extension over the consumer's stream. Falls back to a unary RPC if the
    /// consumer has terminated.
    pub(crate) async fn settle(&self, lease: v1::Lease, settlement: Settlement) -> Result<(), Error> {
        let deadline = self.core.options.retry_deadline;
        let settlements = tokio::time::timeout(deadline, self.settle_by_stream(lease, settlement.clone()));
        match settlements.await {
            Ok(ByStream::Answered(result)) => result,
            // Box this rare path to keep the future small.
            Ok(ByStream::Gone { maybe_sent }) => Box::pin(self.unary.settle(&[lease], &settlement, maybe_sent)).await,
            Err(_) => Err(Error::Timeout { deadline, reason: "settling a lease".into() }),
        }
    }

    /// Applies `settlement`, such as an ack or nack, to several leases in one request. Returns the first error, if any.
    pub(crate) async fn settle_all(&self, leases: Vec<v1::Lease>, settlement: Settlement) -> Result<(), Error> {
        let deadline = self.core.options.retry_deadline;
        let (settles, settled): (Vec<Settle>, Vec<_>) = leases
            .iter()
            .map(|lease| {
                let (answer, settled) = oneshot::channel();
                let settlement = settlement.clone();
                (Settle { lease: *lease, settlement, maybe_applied: false, answer: Some(answer) }, settled)
            })
            .unzip();
        let is_sent = self.command(Command::SettleAll(settles)).await.is_ok();
        let answers = async move {
            let (mut first_error, mut unanswered) = (Ok(()), Vec::new());
            for (lease, answer) in leases.into_iter().zip(settled) {
                match answer.await {
                    Ok(result) => first_error = first_error.and(result),
                    Err(_) => unanswered.push(lease),
                }
            }
            (first_error, unanswered)
        };
        let answers = tokio::time::timeout(deadline, answers).await;
        let (mut first_error, unanswered) =
            answers.map_err(|_| Error::Timeout { deadline, reason: "settling leases".into() })?;
        // Leases go unanswered if the consumer has terminated, so fall back to unary RPCs.
        for leases in unanswered.chunks(LEASES_MAX) {
            first_error = first_error.and(self.unary.settle(leases, &settlement, is_sent).await);
        }
        first_error
    }

    async fn settle_by_stream(&self, lease: v1::Lease, settlement: Settlement) -> ByStream {
        let (answer, settled) = oneshot::channel();
        let settle = Settle { lease, settlement, maybe_applied: false, answer: Some(answer) };
        if self.command(Command::Settle(settle)).await.is_err() {
            return ByStream::Gone { maybe_sent: false };
        }
        match settled.await {
            Ok(result) => ByStream::Answered(result),
            Err(_) => ByStream::Gone { maybe_sent: true },
        }
    }
}

/// Reserves memory for each delivery. If a message does not fit in the memory budget, its content is discarded, because
/// waiting for memory would block all consumers that share the stream.
fn reserve_or_omit(flow: &Flow, deliveries: &mut [v1::Delivery]) -> Reservation {
    let (mut reservation, mut total) = (Reservation::default(), 0);
    for delivery in deliveries {
        let Some(message) = &mut delivery.message else { continue };
        let bytes = size_of(message, &delivery.deaths);
        if flow.try_grow(&mut reservation, total + bytes) {
            total += bytes;
            // Copy the body and properties. They are slices of the stream's decoding buffer and would otherwise keep
            // the whole buffer allocated.
            message.body = Bytes::copy_from_slice(&message.body);
            message.properties = Bytes::copy_from_slice(&message.properties);
        } else {
            (delivery.message, delivery.deaths, delivery.omitted_bytes) = (None, Vec::new(), bytes as u64);
        }
    }
    reservation
}

enum ByStream {
    Answered(Result<(), Error>),
    Gone { maybe_sent: bool },
}

impl State {
    /// Trims the buffer if it holds more deliveries than the consumer's credit allows, dropping the oldest first. Only
    /// deliveries with expired leases are dropped, unless the buffer also holds more than `CREDIT_MAX`.
    ///
    /// The server never leases more messages than the credit allows. The buffer can therefore exceed the credit only if
    /// leases timed out while the application was slow, or if the session was resumed with a lower credit.
    fn drop_stale(&mut self, credit: usize, now_ms: i64) {
        while let Some((oldest, ..)) = self.waiting.front()
            && self.waiting.len() > credit
            && (self.waiting.len() > CREDIT_MAX || (1..now_ms).contains(&oldest.lease_deadline_ms))
        {
            let lease = delivery_lease(oldest);
            self.waiting.pop_front();
            self.release(&lease);
        }
    }

    /// Returns `true` if this exact lease is held. A newer lease on the same message does not count.
    fn holds(&self, lease: &v1::Lease) -> bool {
        self.held.get(&lease.sequence) == Some(&lease.token)
    }

    /// Stops tracking a lease. Returns `false` if it was not held.
    fn release(&mut self, lease: &v1::Lease) -> bool {
        let held = self.holds(lease);
        if held {
            self.held.remove(&lease.sequence);
        }
        held
    }
}

/// Returns the encoded size of a message and its dead-letter history.
pub(crate) fn size_of(message: &v1::Message, deaths: &[v1::Death]) -> usize {
    prost::Message::encoded_len(message) + deaths.iter().map(prost::Message::encoded_len).sum::<usize>()
}

/// Returns a delivery's lease.
pub(crate) fn delivery_lease(delivery: &v1::Delivery) -> v1::Lease {
    let sequence = delivery.handle.as_ref().map_or(0, |handle| handle.sequence);
    v1::Lease { sequence, token: delivery.token }
}
