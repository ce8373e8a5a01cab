//! What a consumer, its deliveries and its driver share.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::SystemTime;

use bytes::Bytes;
use dwell_flow::{Flow, Reservation};
use dwell_proto::v1;
use futures::future::join_all;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::sync::{Notify, mpsc, oneshot};

use super::Command;
use super::settling::Settle;
use crate::call::Core;
use crate::delivery::{Delivery, lease_of, size_of};
use crate::error::Error;
use crate::message::since_epoch_ms;
use crate::settle::{Settlement, UnarySettler};

/// The highest credit of a consumer, by the API.
const CREDIT_MAX: usize = 10_000;

#[derive(Debug)]
pub(crate) struct Link {
    core: Arc<Core>,
    commands: mpsc::Sender<Command>,
    /// For deliveries that outlive the stream.
    unary: UnarySettler,
    credit_max: usize,
    memory: Option<Flow>,
    state: Mutex<State>,
    reader: AtomicWaker,
    /// Told of deliveries that were dropped unsettled.
    dropping: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// Arrived and not taken by the caller yet. At most as many as the credit, but for [`State::drop_stale`].
    waiting: VecDeque<(v1::Delivery, SystemTime, Option<Arc<Reservation>>)>,
    /// The token of each lease that is in `waiting`, or in a [`Delivery`] that is alive and unsettled.
    held: FxHashMap<u64, u64>,
    /// Of those: the ones whose deliveries were dropped, to be given back.
    dropped: Vec<v1::Lease>,
    /// The newest token that the caller has taken.
    begun: u64,
    ended: bool,
    end: Option<Error>,
}

impl Link {
    pub(super) fn new(
        core: Arc<Core>,
        queue: String,
        credit_max: u32,
        memory: Option<Flow>,
        commands: mpsc::Sender<Command>,
    ) -> Link {
        let unary = UnarySettler::new(core.clone(), queue);
        let state = Mutex::default();
        let (reader, dropping) = (AtomicWaker::new(), Notify::new());
        Link { core, commands, unary, credit_max: credit_max as usize, memory, state, reader, dropping }
    }

    /// The most that the consumer ever has.
    pub(super) fn credit_max(&self) -> usize {
        self.credit_max
    }

    /// Takes deliveries in, once each.
    pub(super) fn deliver(&self, mut deliveries: Vec<v1::Delivery>) {
        let reservation = self.memory.as_ref().map(|flow| Arc::new(reserve_or_omit(flow, &mut deliveries)));
        let received_at = SystemTime::now();
        let mut state = self.state.lock();
        for delivery in deliveries {
            let lease = lease_of(&delivery);
            match state.held.insert(lease.sequence, lease.token) {
                Some(token) if token == lease.token => continue,
                // Leased anew: the older lease has ended.
                Some(_) => state.waiting.retain(|(waiting, ..)| lease_of(waiting).sequence != lease.sequence),
                None => {}
            }
            state.waiting.push_back((delivery, received_at, reservation.clone()));
            state.drop_stale(self.credit_max, since_epoch_ms(received_at));
        }
        drop(state);
        self.reader.wake();
    }

    /// The leases to name when attaching again.
    pub(super) fn holding(&self) -> Vec<v1::Lease> {
        let state = self.state.lock();
        let mut leases: Vec<_> = state.held.iter().map(|(&sequence, &token)| v1::Lease { sequence, token }).collect();
        leases.sort_unstable_by_key(|lease| lease.sequence);
        leases
    }

    /// The server says that these are held no more: the caller shall not get them.
    pub(super) fn lost(&self, leases: &[v1::Lease]) {
        let mut state = self.state.lock();
        for lease in leases {
            if state.release(lease) {
                state.waiting.retain(|(waiting, ..)| lease_of(waiting) != *lease);
            }
        }
    }

    /// The lease is settled.
    pub(crate) fn forget(&self, lease: &v1::Lease) {
        self.state.lock().release(lease);
    }

    /// A delivery was dropped. If its lease is not settled it is to be given back, or would be held for ever.
    pub(crate) fn drop_delivery(&self, lease: &v1::Lease) {
        let mut state = self.state.lock();
        if state.holds(lease) {
            state.dropped.push(*lease);
            self.dropping.notify_one();
        }
    }

    /// Waits until a delivery is dropped unsettled. Cancel safe.
    pub(super) async fn delivery_dropped(&self) {
        self.dropping.notified().await;
    }

    /// The leases whose deliveries were dropped, once each. They count as held until they are settled.
    pub(super) fn take_dropped(&self) -> Vec<v1::Lease> {
        std::mem::take(&mut self.state.lock().dropped)
    }

    /// Those that nobody has taken yet.
    pub(super) fn dropped(&self) -> Vec<v1::Lease> {
        self.state.lock().dropped.clone()
    }

    /// The newest token of what the caller has begun to work on; 0: of nothing.
    pub(super) fn begun(&self) -> u64 {
        self.state.lock().begun
    }

    /// Nothing more will come.
    pub(super) fn end(&self, error: Option<Error>) {
        let mut state = self.state.lock();
        state.ended = true;
        state.end = error;
        drop(state);
        self.reader.wake();
    }

    /// See [`Link::end`].
    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().ended
    }

    /// What the consumer ended with.
    pub(super) fn take_end(&self) -> Option<Error> {
        self.state.lock().end.take()
    }

    pub(super) fn poll_next(self: &Arc<Link>, context: &mut Context<'_>) -> Poll<Option<Result<Delivery, Error>>> {
        self.reader.register(context.waker());
        let mut state = self.state.lock();
        if let Some((delivery, received_at, _)) = state.waiting.pop_front() {
            state.begun = state.begun.max(delivery.token);
            return Poll::Ready(Some(Ok(Delivery::consumed(delivery, received_at, self.clone()))));
        }
        match (state.ended, state.end.take()) {
            (true, error) => Poll::Ready(error.map(Err)),
            (false, _) => Poll::Pending,
        }
    }

    pub(super) async fn command(&self, command: Command) -> Result<(), mpsc::error::SendError<Command>> {
        self.commands.send(command).await
    }

    /// Settles a lease over the stream, or by a single call if the consumer is gone.
    pub(crate) async fn settle(&self, lease: v1::Lease, settlement: Settlement) -> Result<(), Error> {
        let deadline = self.core.options.retry_deadline;
        let settling = tokio::time::timeout(deadline, self.settle_by_stream(lease, settlement.clone()));
        match settling.await {
            Ok(ByStream::Answered(result)) => result,
            // Boxed, since few settlements come here, and all would be as large.
            Ok(ByStream::Gone { perhaps_sent }) => {
                Box::pin(self.unary.settle(&[lease], &settlement, perhaps_sent)).await
            }
            Err(_) => Err(Error::Timeout { deadline, reason: "settling a lease".into() }),
        }
    }

    /// The same of several leases in one request. Errors: that of the first one that is not settled.
    pub(crate) async fn settle_all(&self, leases: Vec<v1::Lease>, settlement: Settlement) -> Result<(), Error> {
        let deadline = self.core.options.retry_deadline;
        let (settles, settled): (Vec<Settle>, Vec<_>) = leases
            .iter()
            .map(|lease| {
                let (answer, settled) = oneshot::channel();
                let settlement = settlement.clone();
                (Settle { lease: *lease, settlement, perhaps_done: false, answer: Some(answer) }, settled)
            })
            .unzip();
        let is_sent = self.command(Command::SettleAll(settles)).await.is_ok();
        let answers = tokio::time::timeout(deadline, join_all(settled)).await;
        let answers = answers.map_err(|_| Error::Timeout { deadline, reason: "settling leases".into() })?;
        let mut first_error = Ok(());
        for (lease, answer) in leases.into_iter().zip(answers) {
            let result = match answer {
                Ok(result) => result,
                // The consumer is gone.
                Err(_) => self.unary.settle(&[lease], &settlement, is_sent).await,
            };
            first_error = first_error.and(result);
        }
        first_error
    }

    async fn settle_by_stream(&self, lease: v1::Lease, settlement: Settlement) -> ByStream {
        let (answer, settled) = oneshot::channel();
        let settle = Settle { lease, settlement, perhaps_done: false, answer: Some(answer) };
        if self.command(Command::Settle(settle)).await.is_err() {
            return ByStream::Gone { perhaps_sent: false };
        }
        match settled.await {
            Ok(result) => ByStream::Answered(result),
            Err(_) => ByStream::Gone { perhaps_sent: true },
        }
    }
}

/// Reserves memory for the messages that fit, and omits the others. Waiting instead would block all consumers of the stream.
fn reserve_or_omit(flow: &Flow, deliveries: &mut [v1::Delivery]) -> Reservation {
    let (mut reservation, mut total) = (Reservation::default(), 0);
    for delivery in deliveries {
        let Some(message) = &mut delivery.message else { continue };
        let bytes = size_of(message, &delivery.deaths);
        if flow.try_grow(&mut reservation, total + bytes) {
            total += bytes;
            // These are slices, which would keep the stream's whole decoding buffer allocated.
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
    Gone { perhaps_sent: bool },
}

impl State {
    /// The server leases no more than the credit to a consumer. Beyond it, leases that end by time have done so while the
    /// caller was slow, the oldest first; or a consumer was resumed that had more credit before.
    fn drop_stale(&mut self, credit: usize, now_ms: i64) {
        while let Some((oldest, ..)) = self.waiting.front()
            && self.waiting.len() > credit
            && (self.waiting.len() > CREDIT_MAX || (1..now_ms).contains(&oldest.lease_deadline_ms))
        {
            let lease = lease_of(oldest);
            self.waiting.pop_front();
            self.release(&lease);
        }
    }

    /// False if this lease is not held: a later one of the same message may be.
    fn holds(&self, lease: &v1::Lease) -> bool {
        self.held.get(&lease.sequence) == Some(&lease.token)
    }

    /// False if it was not held.
    fn release(&mut self, lease: &v1::Lease) -> bool {
        let held = self.holds(lease);
        if held {
            self.held.remove(&lease.sequence);
        }
        held
    }
}
