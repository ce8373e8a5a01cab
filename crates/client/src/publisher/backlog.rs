//! The queue of publish requests that have not been sent yet. Individually submitted messages are batched here.

use std::collections::{HashMap, VecDeque};

use tokio::time::Instant;

use super::request::Request;
use crate::types::error::Error;

/// The maximum number of messages in a merged request.
pub(super) const MERGED_MESSAGES_MAX: usize = 256;
/// The maximum size of a batch that is built from individually submitted messages.
const MERGED_BYTES_MAX: usize = 1024 * 1024;
/// The number of in-flight requests at which the publisher starts batching. At or above this number, new messages are
/// buffered until the next confirm arrives.
///
/// Batching adds a fraction of a round trip in latency but saves per-request overhead. If the backlog itself grows to
/// this many requests, there are enough for a multi-queue batch, so the publisher sends without waiting for a confirm.
const EAGER_REQUESTS: usize = 16;

/// Unsent requests in submission order.
///
/// Batching preserves the order of each queue's messages. A message published to an exchange keeps its position
/// relative to all other messages, because the client cannot predict which queues will receive it.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    requests: VecDeque<Request>,
    /// The total number of requests removed from the backlog so far. Used as an offset to convert the absolute
    /// positions in `open` to indexes into `requests`.
    left: u64,
    /// For each queue, the position of the latest request that still has room for more messages. Positions are
    /// absolute, so they do not change when earlier requests leave the backlog.
    open: HashMap<String, u64>,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Adds a request to the backlog. If possible, merges it into the latest pending request for the same queue.
    pub(super) fn push(&mut self, request: Request) {
        let position = self.left + self.requests.len() as u64;
        let Some(queue) = request.queue() else {
            return self.push_behind_all(request);
        };
        if let Some(open) = self.open.get(queue).and_then(|open| self.requests.get_mut((open - self.left) as usize))
            && has_capacity(open, &request)
        {
            open.absorb(request);
            return;
        }
        self.open.insert(queue.to_owned(), position);
        self.requests.push_back(request);
    }

    /// Adds a request at the very end of the backlog. Used for explicit batches and for messages published to an
    /// exchange, which must not overtake any earlier request.
    fn push_behind_all(&mut self, request: Request) {
        if let Some(last) = self.requests.back_mut()
            && request.exchange().is_some()
            && last.exchange() == request.exchange()
            && has_capacity(last, &request)
        {
            last.absorb(request);
            return;
        }
        // Later messages must not overtake this request. For every queue that it may reach, stop merging new messages
        // into earlier requests.
        for message in &request.messages {
            if !message.exchange.is_empty() || !message.additional_routing_keys.is_empty() {
                self.open.clear();
                break;
            }
            self.open.remove(&message.routing_key);
        }
        self.requests.push_back(request);
    }

    /// Returns the next request to send. Returns `None` if the backlog is empty, or if the request is being held back
    /// to build a larger batch. `unconfirmed` is the number of requests in flight.
    ///
    /// Consecutive requests for different queues are merged where possible, up to `mixed_max` messages in total.
    pub(super) fn pop(&mut self, unconfirmed: usize, mixed_max: usize) -> Option<Request> {
        let front = self.requests.front()?;
        let full = front.messages.len() >= MERGED_MESSAGES_MAX || front.bytes >= MERGED_BYTES_MAX;
        let may_grow = front.mergeable && !full && self.requests.len() < EAGER_REQUESTS;
        if may_grow && unconfirmed >= EAGER_REQUESTS {
            return None;
        }
        let mut request = self.take_first()?;
        let is_of_a_queue = request.queue().is_some();
        while let Some(next) = self.requests.front()
            && is_of_a_queue
            && next.queue().is_some()
            && request.messages.len() + next.messages.len() <= mixed_max
            && has_capacity(&request, next)
        {
            request.mix_in(self.take_first()?);
        }
        Some(request)
    }

    fn take_first(&mut self) -> Option<Request> {
        let request = self.requests.pop_front()?;
        if let Some(queue) = request.queue()
            && self.open.get(queue) == Some(&self.left)
        {
            self.open.remove(queue);
        }
        self.left += 1;
        Some(request)
    }

    /// Fails all pending requests with `error`.
    pub(super) fn fail(&mut self, error: &Error) {
        std::mem::take(self).requests.into_iter().for_each(|request| request.fail(error));
    }

    /// Fails the publish calls whose deadline has passed.
    pub(super) fn expire(&mut self, now: Instant, error: &Error) {
        let before = self.requests.len();
        self.requests.retain_mut(|request| request.expire_unsent(now, error));
        if self.requests.len() != before {
            // Removing requests invalidates the positions stored in `open`.
            self.open.clear();
        }
    }
}

fn has_capacity(open: &Request, request: &Request) -> bool {
    open.messages.len() < MERGED_MESSAGES_MAX && open.bytes + request.bytes <= MERGED_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use dwell_proto::v1;
    use tokio::sync::{Semaphore, oneshot};

    use super::super::request::{Capacity, Waiter};
    use super::*;

    fn submission(queues: &[&str], mergeable: bool) -> Request {
        let semaphore = Arc::new(Semaphore::new(2));
        let permit = || semaphore.clone().try_acquire_owned().unwrap();
        let room = Capacity { _place: permit(), _bytes: permit() };
        let deadline = Instant::now() + Duration::from_secs(1);
        let waiter = Waiter::new(queues.len(), deadline, oneshot::channel().0, room);
        // A name such as `x/k` stands for exchange `x` and routing key `k`.
        let message = |name: &&str| {
            let (exchange, routing_key) = name.split_once('/').unwrap_or(("", name));
            v1::PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..Default::default() }
        };
        let messages = queues.iter().map(message).collect();
        Request::new(messages, 10, waiter, mergeable)
    }

    fn drain(backlog: Backlog) -> Vec<Vec<String>> {
        drain_mixed(backlog, 1)
    }

    fn drain_mixed(mut backlog: Backlog, mixed_max: usize) -> Vec<Vec<String>> {
        let queues = |request: Request| request.messages.into_iter().map(|message| message.routing_key).collect();
        std::iter::from_fn(|| backlog.pop(0, mixed_max)).map(queues).collect()
    }

    #[test]
    fn waiting_messages_of_one_queue_are_merged_and_those_of_others_are_not() {
        let mut backlog = Backlog::default();
        for queue in ["a", "b", "a", "b", "a"] {
            backlog.push(submission(&[queue], true));
        }
        assert_eq!(drain(backlog), [vec!["a", "a", "a"], vec!["b", "b"]]);
    }

    #[test]
    fn singles_merge_across_queues_but_not_with_batches_or_exchanges() {
        let mut backlog = Backlog::default();
        for name in ["a", "b", "a", "c", "d", "x/1", "e", "f"] {
            backlog.push(submission(&[name], true));
        }
        backlog.push(submission(&["g"], false));
        backlog.push(submission(&["h"], true));
        let expected = [vec!["a", "a", "b"], vec!["c", "d"], vec!["1"], vec!["e", "f"], vec!["g"], vec!["h"]];
        assert_eq!(drain_mixed(backlog, 3), expected);
    }

    #[test]
    fn a_message_does_not_overtake_a_batch_for_its_queue() {
        let mut backlog = Backlog::default();
        backlog.push(submission(&["a"], true));
        backlog.push(submission(&["b"], true));
        backlog.push(submission(&["a", "c"], false));
        backlog.push(submission(&["a"], true));
        backlog.push(submission(&["b"], true));
        assert_eq!(drain(backlog), [vec!["a"], vec!["b", "b"], vec!["a", "c"], vec!["a"]]);
    }

    #[test]
    fn nothing_overtakes_a_message_that_goes_through_an_exchange() {
        let mut backlog = Backlog::default();
        for name in ["a", "x/1", "x/2", "y/3", "x/4", "a", "x/5", "a", "b", "a"] {
            backlog.push(submission(&[name], true));
        }
        assert_eq!(
            drain(backlog),
            [vec!["a"], vec!["1", "2"], vec!["3"], vec!["4"], vec!["a"], vec!["5"], vec!["a", "a"], vec!["b"]]
        );
        let mut backlog = Backlog::default();
        backlog.push(submission(&["a"], true));
        backlog.push(submission(&["b", "x/1"], false));
        backlog.push(submission(&["a"], true));
        assert_eq!(drain(backlog), [vec!["a"], vec!["b", "1"], vec!["a"]]);
    }

    #[test]
    fn merging_continues_after_a_pop() {
        let mut backlog = Backlog::default();
        backlog.push(submission(&["a"], true));
        assert_eq!(backlog.pop(0, 1).unwrap().messages.len(), 1);
        backlog.push(submission(&["a"], true));
        backlog.push(submission(&["a"], true));
        assert_eq!(drain(backlog), [vec!["a", "a"]]);
    }

    #[test]
    fn singles_wait_when_enough_is_in_flight_and_batches_and_full_requests_do_not() {
        let mut backlog = Backlog::default();
        backlog.push(submission(&["a"], true));
        assert!(backlog.pop(EAGER_REQUESTS, 1).is_none());
        for _ in 0..MERGED_MESSAGES_MAX {
            backlog.push(submission(&["a"], true));
        }
        assert_eq!(backlog.pop(EAGER_REQUESTS, 1).unwrap().messages.len(), MERGED_MESSAGES_MAX);
        assert!(backlog.pop(EAGER_REQUESTS, 1).is_none());
        assert!(backlog.pop(EAGER_REQUESTS - 1, 1).is_some());
        backlog.push(submission(&["a"], false));
        assert!(backlog.pop(EAGER_REQUESTS, 1).is_some());
    }

    #[test]
    fn singles_for_many_queues_are_sent_without_waiting() {
        let mut backlog = Backlog::default();
        for queue in 0..EAGER_REQUESTS + 2 {
            backlog.push(submission(&[&queue.to_string()], true));
        }
        let left = std::iter::from_fn(|| backlog.pop(EAGER_REQUESTS, 1)).count();
        assert_eq!(left, 3, "the remaining requests should wait for batching");
    }

    #[test]
    fn only_the_messages_past_their_deadline_are_dropped() {
        let mut backlog = Backlog::default();
        let before = Instant::now();
        backlog.push(submission(&["a"], true));
        let later = Instant::now() + Duration::from_secs(2);
        backlog.expire(before, &Error::Closed);
        assert!(!backlog.is_empty());
        backlog.expire(later, &Error::Closed);
        assert!(backlog.is_empty());
    }
}
