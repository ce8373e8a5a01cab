//! A publish request and the callers that wait for its confirm.

use dwell_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::types::error::Error;
use crate::types::published::PublishOutcome;

/// The default exchange, which routes a message to the queue named by its routing key.
pub(super) const DEFAULT_EXCHANGE: &str = "";

/// The channel through which a `Confirm` future receives the result of a publish call.
pub(super) type Answer = oneshot::Sender<Result<Vec<PublishOutcome>, Error>>;

/// The semaphore permits that a publish call holds until it completes. They limit the amount of unconfirmed data.
#[derive(Debug)]
pub(super) struct Capacity {
    pub(super) _place: OwnedSemaphorePermit,
    pub(super) _bytes: OwnedSemaphorePermit,
}

/// A publish call that is waiting for the results of its messages. Several calls can be batched into one request.
#[derive(Debug)]
pub(super) struct Waiter {
    /// The number of messages that this publish call contributed to the request.
    messages: usize,
    deadline: Instant,
    /// The result channel and permits, or `None` once the result has been sent.
    answer: Option<(Answer, Capacity)>,
}

impl Waiter {
    pub(super) fn new(messages: usize, deadline: Instant, answer: Answer, room: Capacity) -> Waiter {
        Waiter { messages, deadline, answer: Some((answer, room)) }
    }

    fn answer(&mut self, result: Result<Vec<PublishOutcome>, Error>) {
        if let Some((answer, _room)) = self.answer.take() {
            // Ignore a send error, which only means that the caller has dropped its `Confirm` future.
            let _ = answer.send(result);
        }
    }
}

/// A group of messages that the server accepts or rejects as a unit. It holds either the messages from one publish call
/// or a batch of individually submitted messages. All messages in a batch use the same exchange, which may be the
/// default exchange.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) messages: Vec<v1::PublishMessage>,
    pub(super) bytes: usize,
    /// The publish calls that are waiting for this request, in the same order as their messages.
    waiters: Vec<Waiter>,
    /// Whether the request can be merged with other requests. This is true only for individually submitted messages.
    pub(super) mergeable: bool,
    /// Whether messages for several queues were merged.
    is_mixed: bool,
    /// The number of times that the server rejected the request's sequence number.
    pub(super) sequence_mismatch: u32,
}

impl Request {
    pub(super) fn new(messages: Vec<v1::PublishMessage>, bytes: usize, waiter: Waiter, mergeable: bool) -> Request {
        Request { messages, bytes, waiters: vec![waiter], mergeable, is_mixed: false, sequence_mismatch: 0 }
    }

    /// Returns the destination queue's name if the request is mergeable and is addressed directly to a single queue.
    pub(super) fn queue(&self) -> Option<&str> {
        self.destination().filter(|_| self.exchange().is_none()).map(|message| message.routing_key.as_str())
    }

    /// Returns the destination exchange if the request can be merged with others. A request that publishes directly to
    /// several queues is treated as publishing to [`DEFAULT_EXCHANGE`].
    pub(super) fn exchange(&self) -> Option<&str> {
        let exchange = self.destination().map(|message| message.exchange.as_str());
        exchange.filter(|exchange| self.is_mixed || !exchange.is_empty())
    }

    fn destination(&self) -> Option<&v1::PublishMessage> {
        self.messages.first().filter(|_| self.mergeable)
    }

    /// Appends the messages and waiters of `other`.
    pub(super) fn absorb(&mut self, other: Request) {
        self.messages.extend(other.messages);
        self.waiters.extend(other.waiters);
        self.bytes += other.bytes;
    }

    /// Merges another request into this one. The other request targets a different queue.
    pub(super) fn mix_in(&mut self, other: Request) {
        self.is_mixed = true;
        self.absorb(other);
    }

    /// Returns `true` if `error` applies to all publish calls in this request. In that case, resending the calls
    /// separately would not help.
    pub(super) fn fails_entirely_with(&self, error: &Error) -> bool {
        // The messages share their destination, but not their calendar.
        let lacks_destination =
            matches!(error, Error::NotFound(_)) && error.reason() != Some(v1::ErrorReason::CalendarNotFound);
        !self.is_merged() || lacks_destination && !self.is_mixed
    }

    /// Returns `true` if the request combines messages from more than one publish call.
    fn is_merged(&self) -> bool {
        self.waiters.len() > 1
    }

    /// Returns the destination exchange if this request is a batch of several publish calls. The server may reject such
    /// a batch because some of its messages are invalid or because it is too expensive to route.
    pub(super) fn shared_exchange(&self) -> Option<&str> {
        self.exchange().filter(|_| self.is_merged())
    }

    /// Truncates a mergeable request to its first `kept` messages. Returns any remaining messages as a new request.
    pub(super) fn split_off(&mut self, kept: usize) -> Option<Request> {
        if !self.mergeable || self.messages.len() <= kept {
            return None;
        }
        // A mergeable request has one waiter per message.
        let messages = self.messages.split_off(kept);
        let waiters = self.waiters.split_off(kept);
        let bytes = messages.iter().map(crate::types::message::encoded_bytes).sum();
        self.bytes = self.bytes.saturating_sub(bytes);
        Some(Request { messages, bytes, waiters, ..*self })
    }

    /// Splits a batch into one request per original publish call. The resulting requests cannot be merged again.
    pub(super) fn split(self) -> impl DoubleEndedIterator<Item = Request> {
        let mut messages = self.messages.into_iter();
        let sequence_mismatch = self.sequence_mismatch;
        let parts: Vec<Request> = self
            .waiters
            .into_iter()
            .map(|waiter| {
                let messages: Vec<_> = messages.by_ref().take(waiter.messages).collect();
                let bytes = messages.iter().map(crate::types::message::encoded_bytes).sum();
                Request { messages, bytes, waiters: vec![waiter], mergeable: false, is_mixed: false, sequence_mismatch }
            })
            .collect();
        parts.into_iter()
    }

    /// Distributes the publish results to the waiting callers.
    pub(super) fn confirm(mut self, results: Vec<v1::PublishResult>) {
        let mut results = results.into_iter().map(PublishOutcome::from);
        for waiter in &mut self.waiters {
            let share: Vec<PublishOutcome> = results.by_ref().take(waiter.messages).collect();
            if share.len() == waiter.messages {
                waiter.answer(Ok(share));
            } else {
                let message = "the confirm contains too few results".to_owned();
                waiter.answer(Err(Error::Server { code: tonic::Code::Internal, failure: message.into() }));
            }
        }
    }

    /// Fails every publish call in this request with `error`.
    pub(super) fn fail(mut self, error: &Error) {
        for waiter in &mut self.waiters {
            waiter.answer(Err(error.clone()));
        }
    }

    /// Fails the publish calls that are past their deadline. Their messages stay in the request, because the request
    /// may already have been sent.
    pub(super) fn expire_sent(&mut self, now: Instant, error: &Error) {
        for waiter in self.waiters.iter_mut().filter(|waiter| waiter.deadline <= now) {
            waiter.answer(Err(error.clone()));
        }
    }

    /// Fails the publish calls that are past their deadline and removes their messages from this unsent request.
    /// Returns `false` if the request is now empty.
    pub(super) fn expire_unsent(&mut self, now: Instant, error: &Error) -> bool {
        let mut kept = Vec::with_capacity(self.waiters.len());
        let mut start = 0;
        for mut waiter in std::mem::take(&mut self.waiters) {
            if waiter.deadline <= now {
                waiter.answer(Err(error.clone()));
                self.messages.drain(start..start + waiter.messages);
            } else {
                start += waiter.messages;
                kept.push(waiter);
            }
        }
        self.waiters = kept;
        !self.waiters.is_empty()
    }

    /// Returns `true` if any pending publish call in this request is past its deadline.
    pub(super) fn is_past(&self, now: Instant) -> bool {
        self.waiters.iter().any(|waiter| waiter.answer.is_some() && waiter.deadline <= now)
    }

    /// Returns `true` if every publish call in this request has already received a result.
    pub(super) fn is_abandoned(&self) -> bool {
        self.waiters.iter().all(|waiter| waiter.answer.is_none())
    }
}
