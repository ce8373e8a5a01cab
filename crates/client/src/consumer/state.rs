//! State shared between a consumer, its deliveries and its background task.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dwell_pools::{Flow, Reservation};
use dwell_proto::v1;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use super::command::{Command, Settle};
use super::demand::Demand;
use super::leases::{Buffered, Leases};
use super::watchdog::Watchdog;
use crate::connection::retry::Core;
use crate::consumer::settlement::{LEASES_MAX, Settlement, UnarySettler};
use crate::types::error::Error;
use crate::types::message::since_epoch_ms;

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
    /// Whether a call to [`crate::Consumer::next`] is in progress.
    is_receiving: AtomicBool,
    /// Notified when [`ConsumerState::take_work`] has something new.
    work: Notify,
    /// Notified when leases are lost. All deliveries share it, which avoids an allocation for each.
    cancellation: Notify,
}

/// The requests that the consumer's background task must send.
#[derive(Debug, Default)]
pub(super) struct Work {
    /// The leases of deliveries that the application dropped without settling them.
    pub(super) dropped: Vec<v1::Lease>,
    /// The leases of deliveries that the application never received.
    pub(super) unclaimed: Vec<v1::Lease>,
    /// Whether to request a message.
    pub(super) demand: bool,
    /// The time at which to check for work again.
    pub(super) recheck_at: Option<Instant>,
}

/// A guard that marks a call to [`crate::Consumer::next`] as in progress.
pub(super) struct Receiving<'a>(&'a AtomicBool);

impl Drop for Receiving<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

#[derive(Debug, Default)]
struct State {
    leases: Leases,
    /// Set in on-demand mode.
    demand: Option<Demand>,
    /// Set while the consumer has a stream. Without one, it would not learn that a buffered delivery lost its lease.
    watchdog: Option<Arc<Watchdog>>,
    /// The leases that must be requeued without counting an attempt.
    unclaimed: Vec<v1::Lease>,
    /// The leases that must be nacked because their deliveries were dropped.
    dropped: Vec<v1::Lease>,
    /// The lease token of the latest delivery passed to the application.
    started: u64,
    ended: bool,
    saw_deletion: bool,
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
        ConsumerState {
            core,
            commands,
            unary,
            credit_max: credit_max as usize,
            memory,
            state: Mutex::default(),
            reader: AtomicWaker::new(),
            is_receiving: AtomicBool::new(false),
            work: Notify::new(),
            cancellation: Notify::new(),
        }
    }

    /// Returns the upper limit on this consumer's credit (prefetch count).
    pub(super) fn credit_max(&self) -> usize {
        self.credit_max
    }

    /// Buffers incoming deliveries, skipping duplicates.
    pub(super) fn deliver(&self, mut deliveries: Vec<v1::Delivery>) {
        let reservation = self.memory.as_ref().map(|flow| Arc::new(reserve_or_omit(flow, &mut deliveries)));
        let received_at = SystemTime::now();
        let now_ms = since_epoch_ms(received_at);
        let mut state = self.state.lock();
        if let Some((demand, first)) = state.demand.as_mut().zip(deliveries.first()) {
            demand.delivered(Instant::now(), lease_left(first, now_ms));
        }
        let mut has_cancelled = false;
        for delivery in deliveries {
            has_cancelled |= state.leases.push(Buffered { delivery, received_at, _memory: reservation.clone() });
            state.leases.drop_stale(self.credit_max, now_ms);
        }
        drop(state);
        self.reader.wake();
        if has_cancelled {
            self.cancellation.notify_waiters();
        }
    }

    /// Returns the leases that this consumer still holds. They are reported to the server on reconnect.
    pub(super) fn holding(&self) -> Vec<v1::Lease> {
        self.state.lock().leases.holding()
    }

    /// Resumes delivery on a new stream, until its watchdog expires.
    pub(super) fn resume(&self, watchdog: Arc<Watchdog>, on_demand: bool) {
        self.set_mode(on_demand);
        self.state.lock().watchdog = Some(watchdog);
        self.reader.wake();
    }

    /// Switches to the mode that the server announced. The server has reset the consumer's demand.
    pub(super) fn set_mode(&self, on_demand: bool) {
        let mut state = self.state.lock();
        state.demand = on_demand.then(Demand::default);
        if on_demand {
            let prefetched = state.leases.abandon_buffer();
            state.unclaimed.extend(prefetched);
        }
        drop(state);
        // A reader that is still waiting polls again, which renews its demand.
        self.reader.wake();
    }

    /// Withholds buffered deliveries until [`ConsumerState::resume`].
    pub(super) fn suspend(&self) {
        self.state.lock().watchdog = None;
    }

    /// Handles leases that the server ended: discards their buffered deliveries, and cancels the others.
    pub(super) fn lost(&self, leases: &[v1::Lease]) {
        self.state.lock().leases.cancel_all(leases);
        self.cancellation.notify_waiters();
    }

    /// Cancels a delivery whose settlement found the lease lost.
    pub(super) fn cancel(&self, lease: &v1::Lease) {
        self.state.lock().leases.cancel(lease);
        self.cancellation.notify_waiters();
    }

    pub(super) fn is_cancelled(&self, lease: &v1::Lease) -> bool {
        self.state.lock().leases.is_cancelled(lease)
    }

    /// Waits until `lease` is lost. This method is cancel safe.
    pub(super) async fn cancelled(&self, lease: &v1::Lease) {
        loop {
            // Create the future before the check, so that it receives a notification that is sent in between.
            let notified = self.cancellation.notified();
            if self.is_cancelled(lease) {
                return;
            }
            notified.await;
        }
    }

    /// Stops tracking a lease after its message has been acknowledged, nacked or rejected.
    pub(crate) fn forget(&self, lease: &v1::Lease) {
        self.state.lock().leases.release(lease);
    }

    /// Schedules a nack if the application dropped a delivery without settling it. Otherwise the message would stay
    /// leased forever.
    pub(crate) fn drop_delivery(&self, lease: &v1::Lease) {
        let mut state = self.state.lock();
        if state.leases.abandon(lease) {
            state.dropped.push(*lease);
            self.work.notify_one();
        }
    }

    /// Waits for new work, at most until `recheck_at`. This method is cancel safe.
    pub(super) async fn wait_for_work(&self, recheck_at: Option<Instant>) {
        match recheck_at {
            Some(at) => tokio::time::timeout_at(at, self.work.notified()).await.unwrap_or_default(),
            None => self.work.notified().await,
        }
    }

    /// Removes and returns the pending work. The consumer still holds the listed leases until they are nacked.
    pub(super) fn take_work(&self) -> Work {
        let mut state = self.state.lock();
        let State { leases, demand, dropped, unclaimed, .. } = &mut *state;
        let mut work =
            Work { dropped: std::mem::take(dropped), unclaimed: std::mem::take(unclaimed), ..Work::default() };
        let Some(demand) = demand else { return work };
        work.demand = demand.take_request();
        if leases.has_buffered() {
            if demand.expire(Instant::now(), self.is_receiving.load(Ordering::Relaxed)) {
                work.unclaimed.extend(leases.abandon_buffer());
            }
            work.recheck_at = demand.return_at();
        }
        work
    }

    pub(super) fn receiving(&self) -> Receiving<'_> {
        self.is_receiving.store(true, Ordering::Relaxed);
        Receiving(&self.is_receiving)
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
        state.leases.abandon_buffer();
        // After any other error, the session keeps its leases until it times out, and they can still be settled.
        if matches!(error, None | Some(Error::NotFound(_) | Error::Displaced)) {
            let holding = state.leases.holding();
            state.leases.cancel_all(&holding);
        }
        state.end = error;
        drop(state);
        self.cancellation.notify_waiters();
        self.reader.wake();
    }

    /// Returns `true` once [`ConsumerState::end`] has been called.
    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().ended
    }

    /// Records that the queue was deleted while the consumer was attached.
    pub(super) fn record_deletion(&self) {
        self.state.lock().saw_deletion = true;
    }

    pub(super) fn saw_deletion(&self) -> bool {
        self.state.lock().saw_deletion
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
        if state.leases.has_buffered()
            && state.watchdog.as_deref().is_some_and(Watchdog::is_live)
            && let Some(Buffered { delivery, received_at, .. }) = state.leases.pop()
        {
            if let Some(demand) = &mut state.demand {
                demand.claimed(Instant::now());
            }
            state.started = state.started.max(delivery.token);
            return Poll::Ready(Some(Ok((delivery, received_at))));
        }
        if state.demand.as_mut().is_some_and(Demand::want) {
            self.work.notify_one();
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
        // Tokio's cooperative budget would limit a task to 64 acks per turn, and have it poll all the others in vain.
        // On a busy runtime, the delayed acks use up the consumer's credit. Opting out cannot starve other tasks,
        // because each settlement waits for the server.
        match unconstrained(settlements).await {
            Ok(ByStream::Answered(result)) => result,
            // Box this rare path to keep the future small.
            Ok(ByStream::Gone { maybe_sent }) => Box::pin(self.unary.settle(&[lease], &settlement, maybe_sent)).await,
            Err(_) => Err(Error::Timeout { deadline, cause: "settling a lease".into() }),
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
            let mut first_error = Ok(());
            let mut unanswered = Vec::new();
            for (lease, answer) in leases.into_iter().zip(settled) {
                match answer.await {
                    Ok(result) => first_error = first_error.and(result),
                    Err(_) => unanswered.push(lease),
                }
            }
            (first_error, unanswered)
        };
        let answers = tokio::time::timeout(deadline, unconstrained(answers)).await;
        let (mut first_error, unanswered) =
            answers.map_err(|_| Error::Timeout { deadline, cause: "settling leases".into() })?;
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
    let mut reservation = Reservation::default();
    let mut total = 0;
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
            delivery.message = None;
            delivery.deaths = Vec::new();
            delivery.omitted_bytes = bytes as u64;
        }
    }
    reservation
}

enum ByStream {
    Answered(Result<(), Error>),
    Gone { maybe_sent: bool },
}

/// Returns the time until a delivery's lease expires, according to the local clock.
fn lease_left(delivery: &v1::Delivery, now_ms: i64) -> Duration {
    match delivery.lease_deadline_ms {
        0 => Duration::MAX,
        deadline_ms => Duration::from_millis(u64::try_from(deadline_ms.saturating_sub(now_ms)).unwrap_or(0)),
    }
}

/// Returns the encoded size of a message and its dead-letter history.
pub(crate) fn size_of(message: &v1::Message, deaths: &[v1::Death]) -> usize {
    prost::Message::encoded_len(message) + deaths.iter().map(prost::Message::encoded_len).sum::<usize>()
}
