//! The send window, which assigns sequence numbers to publish requests and keeps the requests until they are confirmed.
//! Unconfirmed requests are resent when the stream breaks.

use std::collections::VecDeque;
use std::time::Duration;

use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::{self, ErrorReason};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Code;

use super::WINDOW;
use super::backlog::Backlog;
use super::batch_size::BatchSize;
use super::request::{DEFAULT_EXCHANGE, Request};
use crate::types::error::{Error, is_transient_code};

/// The number of sequence number mismatches after which a request fails. The count is not reset when the producer ID
/// changes.
const SEQUENCE_MISMATCHES_MAX: u32 = 3;
/// The idle time after which the publisher switches to a new producer ID. The server forgets a producer that has been
/// idle for 24 hours, and would then reject the producer's next sequence number.
const PRODUCER_IDLE_MAX: Duration = Duration::from_secs(12 * 60 * 60);

#[derive(Debug)]
pub(super) struct Window {
    /// The base producer ID. Whenever a new ID is needed, a numeric suffix is appended to this base.
    producer: String,
    renewals: u64,
    next_number: u64,
    next_request_id: u64,
    /// The unconfirmed requests, ordered by sequence number. The numbers are consecutive unless a request was rejected.
    unconfirmed: VecDeque<Entry>,
    /// The number of requests at the front of `unconfirmed` that have been sent on the current stream.
    on_wire: usize,
    /// Requests to resend with new sequence numbers. They are sent before any new requests.
    returned: VecDeque<Request>,
    /// Recently rejected requests that are waiting to be resent. They are resent before the requests in `returned`,
    /// which are newer.
    collected: VecDeque<Request>,
    /// Whether sending is paused after a rejection. The pause lasts until all in-flight requests have a response,
    /// because those requests may also be rejected and added to `collected`.
    collecting: bool,
    /// Whether the publisher must switch to a new producer ID. This is necessary if a rejection invalidates the current
    /// ID or leaves the next sequence number unknown. After such a rejection, the server also rejects all later
    /// in-flight requests, even valid ones.
    must_renew: bool,
    batch_size: BatchSize,
    /// The lowest sequence number that the server may not have recorded, because it rejected the corresponding request.
    unused_from: Option<u64>,
    /// The highest sequence number sent on a previous stream. Old requests with this number or lower may still reach
    /// the server.
    stray_until: u64,
    /// The ID of the newest request that could have caused the last stream error. Requests up to this ID are resent one
    /// at a time to identify the faulty one.
    suspect_until: Option<u64>,
    /// The time of the last response for the current producer ID, or the time the ID was created if there has been no
    /// response.
    last_seen_at: Instant,
}

#[derive(Debug)]
struct Entry {
    request_id: u64,
    number: u64,
    request: Request,
    /// Whether the server may already have stored this request, because it was sent on an earlier stream and got no
    /// definite response.
    may_be_stored: bool,
}

/// A retryable rejection, after which all unconfirmed requests must be resent on a new stream.
#[derive(Debug)]
pub(super) enum Interruption {
    /// A transient failure of the node.
    Transient(v1::Failure),
    /// The cluster is out of capacity.
    Exhausted(v1::Failure),
}

impl Window {
    pub(super) fn new(producer: String) -> Window {
        Window {
            producer,
            renewals: 0,
            next_number: 1,
            next_request_id: 1,
            unconfirmed: VecDeque::new(),
            on_wire: 0,
            returned: VecDeque::new(),
            collected: VecDeque::new(),
            collecting: false,
            must_renew: false,
            batch_size: BatchSize::default(),
            unused_from: None,
            stray_until: 0,
            suspect_until: None,
            last_seen_at: Instant::now(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unconfirmed.is_empty() && self.returned.is_empty() && self.collected.is_empty()
    }

    /// Returns `true` if any request on the current stream is awaiting a response.
    pub(super) fn is_on_wire(&self) -> bool {
        self.on_wire > 0
    }

    /// Prepares to resend all unconfirmed requests, in order, on a new stream.
    pub(super) fn begin_stream(&mut self) {
        self.unconfirmed.iter_mut().take(self.on_wire).for_each(|entry| entry.may_be_stored = true);
        self.on_wire = 0;
        self.stray_until = self.next_number - 1;
    }

    /// Sends as many requests as the window allows: first retransmissions, then new requests from `backlog`.
    pub(super) fn send(
        &mut self,
        backlog: &mut Backlog,
        outbound: &mpsc::Sender<v1::PublishStreamRequest>,
        now: Instant,
    ) {
        loop {
            if self.on_wire < self.unconfirmed.len() {
                if self.is_careful() && self.on_wire > 0 {
                    return;
                }
                // The channel has room for all `WINDOW` requests, so a send fails only if the stream is shutting down.
                if outbound.try_send(self.wire_request(&self.unconfirmed[self.on_wire])).is_err() {
                    return;
                }
                self.on_wire += 1;
                continue;
            }
            if self.collecting {
                if !self.unconfirmed.is_empty() {
                    return;
                }
                self.renumber();
            }
            if self.unconfirmed.len() >= WINDOW {
                return;
            }
            let mixed_max = self.batch_size.of(DEFAULT_EXCHANGE, now);
            let next = self.returned.pop_front().or_else(|| backlog.pop(self.unconfirmed.len(), mixed_max));
            let Some(mut request) = next else { return };
            let portion = request.exchange().map(|exchange| self.batch_size.of(exchange, now));
            if let Some(rest) = portion.and_then(|messages| request.split_off(messages)) {
                self.returned.push_front(rest);
            }
            if self.unconfirmed.is_empty() && now.duration_since(self.last_seen_at) > PRODUCER_IDLE_MAX {
                self.renew();
                self.last_seen_at = now;
            }
            let request_id = self.next_request_id;
            let number = self.next_number;
            let entry = Entry { request_id, number, request, may_be_stored: false };
            self.next_request_id += 1;
            self.next_number += 1;
            self.unconfirmed.push_back(entry);
        }
    }

    fn wire_request(&self, entry: &Entry) -> v1::PublishStreamRequest {
        let producer_id = match self.renewals {
            0 => self.producer.clone(),
            renewals => format!("{}-{renewals}", self.producer),
        };
        let close_on_error = entry.request.shared_exchange().is_some();
        let publish = v1::PublishRequest {
            messages: entry.request.messages.clone(),
            producer: Some(v1::ProducerSequence {
                producer_id,
                sequence: entry.number,
                close_on_error,
                ..Default::default()
            }),
        };
        let follows_refusal = !self.collected.is_empty();
        v1::PublishStreamRequest { request_id: entry.request_id, publish: Some(publish), follows_refusal }
    }

    /// Handles the server's response to a request.
    pub(super) fn confirm(&mut self, response: v1::PublishStreamResponse) -> Result<(), Interruption> {
        let found = self.unconfirmed.binary_search_by_key(&response.request_id, |entry| entry.request_id);
        let Ok(index) = found else {
            tracing::warn!(request_id = response.request_id, "received a confirm for an unknown request");
            return Ok(());
        };
        self.last_seen_at = Instant::now();
        let refusal = match response.outcome {
            Some(Outcome::Confirmed(confirmed)) => {
                let Some(entry) = self.take(index) else { return Ok(()) };
                // The server accepts sequence numbers only in order. This confirm therefore proves that all lower
                // numbers have been used up, including those of rejected requests.
                self.unused_from = self.unused_from.filter(|unused| *unused > entry.number);
                entry.request.confirm(confirmed.results);
                return Ok(());
            }
            Some(Outcome::Refused(refusal)) => refusal,
            None => v1::Failure::new(ErrorReason::Internal, "the confirm has no outcome"),
        };
        match Code::from_i32(refusal.code) {
            Code::ResourceExhausted => {
                self.requeue(index);
                Err(Interruption::Exhausted(refusal))
            }
            code if is_transient_code(code) => Err(Interruption::Transient(refusal)),
            Code::FailedPrecondition if refusal.reason() == ErrorReason::Unroutable => {
                // The server accepts a request's sequence number before it routes the messages, so this sequence number
                // has been used even though the request failed.
                self.refuse(index, &Error::Unroutable(refusal), true);
                Ok(())
            }
            Code::FailedPrecondition if refusal.reason() != ErrorReason::UpgradeRequired => {
                self.sequence_mismatch(index, &Error::from_failure(refusal));
                Ok(())
            }
            code => {
                // A request that fails with `NOT_FOUND` has still used up its sequence number on the server.
                self.refuse(index, &Error::from_failure(refusal), code == Code::NotFound);
                Ok(())
            }
        }
    }

    /// Marks the rejected request at `index` and all later requests as unsent. The server cannot have stored the later
    /// requests, because the rejection left a gap in the sequence numbers.
    ///
    /// Does nothing if the rejected request may have been stored through an earlier stream, because then there may be
    /// no gap.
    fn requeue(&mut self, index: usize) {
        if !self.unconfirmed.range(..=index).any(|entry| entry.may_be_stored) {
            self.on_wire = self.on_wire.min(index);
        }
    }

    /// Handles a non-retryable stream error. Requests are resent one at a time to determine which request caused the
    /// error.
    ///
    /// `was_accepted` indicates that the server had accepted the stream.
    pub(super) fn attribute_failure(&mut self, error: &Error, was_accepted: bool) {
        let is_unauthenticated = matches!(error, Error::Unauthenticated(_));
        if is_unauthenticated && was_accepted {
            // The token expired while the stream was open. The requests are resent, possibly with a renewed token, and
            // the responses will show which of them were already stored.
            return;
        }
        if self.on_wire == 1 {
            self.refuse(0, error, false);
        } else if let Some(last) = self.unconfirmed.back() {
            self.suspect_until = Some(last.request_id);
        }
        if is_unauthenticated {
            // The server rejected the stream without reading any request.
            self.on_wire = 0;
        }
    }

    /// Fails all requests with `error`. The caller must be certain that the server has not stored any of the requests
    /// and never will.
    pub(super) fn fail(&mut self, error: &Error) {
        self.requeue_unconfirmed();
        self.on_wire = 0;
        self.returned.drain(..).chain(self.collected.drain(..)).for_each(|request| request.fail(error));
    }

    /// Fails the publish calls that are past their deadline. If every unconfirmed request has timed out, the requests
    /// are discarded and this method returns `true`.
    pub(super) fn expire(&mut self, now: Instant, sent: &Error, unsent: &Error) -> bool {
        if self.is_known_not_stored() && self.unconfirmed.iter().any(|entry| entry.request.is_past(now)) {
            self.requeue_unconfirmed();
        }
        for entry in &mut self.unconfirmed {
            entry.request.expire_sent(now, sent);
        }
        for waiting in [&mut self.returned, &mut self.collected] {
            waiting.retain_mut(|request| request.expire_unsent(now, unsent));
        }
        let forgotten =
            !self.unconfirmed.is_empty() && self.unconfirmed.iter().all(|entry| entry.request.is_abandoned());
        if forgotten {
            // The server may or may not have used the sequence numbers of the discarded requests, so switch to a new
            // producer ID.
            self.unconfirmed.clear();
            self.on_wire = 0;
            self.renew();
        }
        forgotten
    }

    /// Returns `true` if it is certain that none of the unconfirmed requests were stored. Checking the first request is
    /// enough, because requests with an unknown outcome are always at the front.
    fn is_known_not_stored(&self) -> bool {
        self.on_wire == 0 && self.unconfirmed.front().is_some_and(|entry| !entry.may_be_stored)
    }

    /// Moves the unconfirmed requests back to the unsent queue, where expired requests can be dropped instead of
    /// resent.
    ///
    /// Also switches to a new producer ID. The old sequence numbers cannot be reused, because earlier transmissions may
    /// still reach the server.
    fn requeue_unconfirmed(&mut self) {
        for entry in self.unconfirmed.drain(..).rev() {
            self.returned.push_front(entry.request);
        }
        self.renew();
    }

    fn take(&mut self, index: usize) -> Option<Entry> {
        if index < self.on_wire {
            self.on_wire -= 1;
        }
        self.unconfirmed.remove(index)
    }

    fn refuse(&mut self, index: usize, error: &Error, number_is_used: bool) {
        let Some(entry) = self.take(index) else { return };
        if !number_is_used {
            // The server may or may not have consumed this request's sequence number. If the same is true of an earlier
            // rejected request, it is no longer safe to reuse the earlier number, so switch to a new producer ID.
            self.must_renew |= self.unused_from.is_some();
            self.unused_from = Some(self.unused_from.unwrap_or(entry.number).min(entry.number));
        }
        if entry.may_be_stored && (error.hides_earlier_attempt() || matches!(error, Error::FailedPrecondition(_))) {
            // Resending the messages separately could create duplicates.
            return entry.request.fail(&error.after_uncertain_attempt());
        }
        if let Some(exchange) = entry.request.shared_exchange() {
            // Halve the batch size only once, even if several in-flight requests are rejected together.
            if !self.must_renew {
                self.batch_size.halve(exchange, Instant::now());
            }
            self.must_renew = true;
            self.collecting = true;
        }
        if entry.request.fails_entirely_with(error) {
            entry.request.fail(error);
        } else {
            self.collected.extend(entry.request.split());
            self.collecting = true;
        }
    }

    fn sequence_mismatch(&mut self, index: usize, error: &Error) {
        let Some(Entry { mut request, .. }) = self.take(index) else { return };
        request.sequence_mismatch += u32::from(!self.must_renew);
        if request.sequence_mismatch >= SEQUENCE_MISMATCHES_MAX {
            request.fail(error);
            return;
        }
        self.collected.push_back(request);
        self.collecting = true;
    }

    /// Chooses the producer ID and next sequence number for resending rejected requests. Must be called only when no
    /// requests are in flight.
    fn renumber(&mut self) {
        self.collecting = false;
        self.collected.append(&mut self.returned);
        std::mem::swap(&mut self.collected, &mut self.returned);
        match self.returned.iter().map(|request| request.sequence_mismatch).max() {
            _ if self.must_renew => self.renew(),
            // No request had a sequence number mismatch, so continue with the next number. If that number is wrong, the
            // server will report a mismatch.
            None | Some(0) => {}
            // A rejected request left a gap in the sequence numbers, so restart numbering at the gap. Numbers that were
            // sent on a previous stream must not be reused, because those old requests could still reach the server.
            Some(1) if self.unused_from.is_some_and(|unused| unused > self.stray_until) => {
                self.next_number = self.unused_from.take().unwrap_or(self.next_number);
            }
            Some(_) => self.renew(),
        }
    }

    /// Switches to a new producer ID and restarts the sequence at 1.
    fn renew(&mut self) {
        self.renewals += 1;
        self.next_number = 1;
        self.stray_until = 0;
        self.must_renew = false;
        self.unused_from = None;
        tracing::debug!(producer = self.producer, renewals = self.renewals, "switched producer ID");
    }

    fn is_careful(&mut self) -> bool {
        let front = self.unconfirmed.front().map(|entry| entry.request_id);
        self.suspect_until = self.suspect_until.filter(|until| front.is_some_and(|front| front <= *until));
        self.suspect_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::{Semaphore, oneshot};

    use super::super::request::{Answer, Capacity, Waiter};
    use super::*;
    use crate::types::published::PublishOutcome;

    fn submission() -> Request {
        submission_answered(oneshot::channel().0, Duration::from_secs(1))
    }

    fn submission_answered(answer: Answer, max_wait: Duration) -> Request {
        let semaphore = Arc::new(Semaphore::new(2));
        let permit = || semaphore.clone().try_acquire_owned().unwrap();
        let room = Capacity { _place: permit(), _bytes: permit() };
        let waiter = Waiter::new(1, Instant::now() + max_wait, answer, room);
        Request::new(vec![v1::PublishMessage::default()], 10, waiter, false)
    }

    fn confirmed(request: &v1::PublishStreamRequest) -> v1::PublishStreamResponse {
        let outcome = Some(Outcome::Confirmed(v1::PublishResponse::default()));
        v1::PublishStreamResponse { request_id: request.request_id, outcome }
    }

    fn refused(request: &v1::PublishStreamRequest, code: Code) -> v1::PublishStreamResponse {
        let outcome = Some(Outcome::Refused(v1::Failure { code: code.into(), .."no room".into() }));
        v1::PublishStreamResponse { request_id: request.request_id, outcome }
    }

    type Answered = oneshot::Receiver<Result<Vec<PublishOutcome>, Error>>;

    /// Builds a send window with two requests. The first times out after one second, and the second after `max_wait`.
    /// Both are sent `unanswered_streams` times without a response. On the next attempt, the server is overloaded and
    /// rejects the first request.
    fn refused_for_capacity(unanswered_streams: usize, max_wait: Duration) -> (Window, [Answered; 2]) {
        let (outbound, mut wire) = mpsc::channel(WINDOW);
        let mut backlog = Backlog::default();
        let mut window = Window::new("p".into());
        let answers = [Duration::from_secs(1), max_wait].map(|max_wait| {
            let (answer, answered) = oneshot::channel();
            backlog.push(submission_answered(answer, max_wait));
            answered
        });
        let mut first = None;
        for _ in 0..=unanswered_streams {
            window.begin_stream();
            window.send(&mut backlog, &outbound, Instant::now());
            first = wire.try_recv().ok();
            wire.try_recv().unwrap();
        }
        let refusal = window.confirm(refused(&first.unwrap(), Code::ResourceExhausted));
        assert!(matches!(refusal, Err(Interruption::Exhausted(failure)) if failure.message == "no room"));
        (window, answers)
    }

    fn expire_after_two_seconds(window: &mut Window) {
        let late = Instant::now() + Duration::from_secs(2);
        window.expire(late, &Error::Unknown("sent".into()), &Error::ResourceExhausted("unsent".into()));
    }

    #[test]
    fn a_capacity_rejection_also_fails_later_requests() {
        let (mut window, answers) = refused_for_capacity(0, Duration::from_secs(1));
        expire_after_two_seconds(&mut window);
        for mut answer in answers {
            assert!(matches!(answer.try_recv().unwrap(), Err(Error::ResourceExhausted(_))));
        }
        assert!(window.is_empty());
    }

    #[test]
    fn possibly_stored_requests_are_not_reported_as_rejected() {
        let (mut window, answers) = refused_for_capacity(1, Duration::from_secs(1));
        expire_after_two_seconds(&mut window);
        for mut answer in answers {
            assert!(matches!(answer.try_recv().unwrap(), Err(Error::Unknown(_))));
        }
    }

    #[test]
    fn pending_requests_use_a_new_producer_after_a_rejection() {
        let (mut window, [mut refused, mut waiting]) = refused_for_capacity(0, Duration::from_secs(60));
        expire_after_two_seconds(&mut window);
        assert!(matches!(refused.try_recv().unwrap(), Err(Error::ResourceExhausted(_))));
        let (outbound, mut wire) = mpsc::channel(WINDOW);
        window.begin_stream();
        window.send(&mut Backlog::default(), &outbound, Instant::now());
        let request = wire.try_recv().unwrap();
        let producer = request.publish.as_ref().unwrap().producer.clone().unwrap();
        assert_eq!((producer.producer_id.as_str(), producer.sequence), ("p-1", 1));
        assert!(wire.try_recv().is_err() && waiting.try_recv().is_err());
        let results = vec![v1::PublishResult { outcome: v1::PublishOutcome::Stored.into(), ..Default::default() }];
        let outcome = Some(Outcome::Confirmed(v1::PublishResponse { results }));
        window.confirm(v1::PublishStreamResponse { request_id: request.request_id, outcome }).unwrap();
        waiting.try_recv().unwrap().unwrap();
    }

    #[test]
    fn a_rejected_login_leaves_earlier_requests_in_doubt() {
        let refused = Error::Unauthenticated("the token has ended".into());
        for was_accepted in [false, true] {
            let (outbound, _wire) = mpsc::channel(WINDOW);
            let mut backlog = Backlog::default();
            let mut window = Window::new("p".into());
            let (answer, mut answered) = oneshot::channel();
            backlog.push(submission_answered(answer, Duration::from_secs(60)));
            backlog.push(submission());
            for was_accepted in [was_accepted, false, false] {
                window.begin_stream();
                window.send(&mut backlog, &outbound, Instant::now());
                window.attribute_failure(&refused, was_accepted);
            }
            match answered.try_recv().unwrap() {
                Err(Error::Unknown(_)) => assert!(was_accepted),
                other => assert!(!was_accepted && matches!(other, Err(Error::Unauthenticated(_))), "{other:?}"),
            }
        }
    }

    #[test]
    fn a_denied_retry_has_an_unknown_outcome() {
        for unanswered_streams in [0, 1] {
            let (outbound, mut wire) = mpsc::channel(WINDOW);
            let mut backlog = Backlog::default();
            let mut window = Window::new("p".into());
            let (answer, mut answered) = oneshot::channel();
            backlog.push(submission_answered(answer, Duration::from_secs(60)));
            for _ in 0..=unanswered_streams {
                window.begin_stream();
                window.send(&mut backlog, &outbound, Instant::now());
            }

            window.confirm(refused(&wire.try_recv().unwrap(), Code::PermissionDenied)).unwrap();
            let error = answered.try_recv().unwrap().unwrap_err();
            assert_eq!(error.is_outcome_unknown(), unanswered_streams > 0, "{error}");
        }
    }

    #[test]
    fn sequences_are_not_reused_after_ambiguous_rejections() {
        let (outbound, mut wire) = mpsc::channel(WINDOW);
        let mut backlog = Backlog::default();
        let mut window = Window::new("p".into());
        (0..3).for_each(|_| backlog.push(submission()));
        window.send(&mut backlog, &outbound, Instant::now());
        for code in [Code::InvalidArgument, Code::InvalidArgument, Code::FailedPrecondition] {
            window.confirm(refused(&wire.try_recv().unwrap(), code)).unwrap();
        }
        window.send(&mut backlog, &outbound, Instant::now());
        let producer = wire.try_recv().unwrap().publish.unwrap().producer.unwrap();
        assert_eq!((producer.producer_id.as_str(), producer.sequence), ("p-1", 1));
    }

    #[test]
    fn a_resent_request_may_not_overtake_refused_messages() {
        let (outbound, mut wire) = mpsc::channel(WINDOW);
        let mut backlog = Backlog::default();
        let mut window = Window::new("p".into());
        let mut merged = submission();
        merged.absorb(submission());
        backlog.push(merged);
        backlog.push(submission());
        window.send(&mut backlog, &outbound, Instant::now());
        let first = wire.try_recv().unwrap();
        let second = wire.try_recv().unwrap();
        assert!(!first.follows_refusal && !second.follows_refusal);
        window.confirm(refused(&first, Code::InvalidArgument)).unwrap();

        window.begin_stream();
        window.send(&mut backlog, &outbound, Instant::now());
        let resent = wire.try_recv().unwrap();
        assert_eq!((resent.request_id, resent.follows_refusal), (second.request_id, true));
        window.confirm(refused(&resent, Code::FailedPrecondition)).unwrap();
        window.send(&mut backlog, &outbound, Instant::now());
        assert!((0..3).all(|_| !wire.try_recv().unwrap().follows_refusal));
    }

    #[test]
    fn idle_producer_is_renewed_once_all_requests_are_confirmed() {
        let (outbound, mut wire) = mpsc::channel(WINDOW);
        let mut backlog = Backlog::default();
        let mut window = Window::new("p".into());
        let mut publish_at = |window: &mut Window, at| {
            backlog.push(submission());
            window.send(&mut backlog, &outbound, at);
            let request = wire.try_recv().unwrap();
            let producer = request.publish.as_ref().unwrap().producer.clone().unwrap();
            (request, producer.producer_id, producer.sequence)
        };
        let begin = Instant::now();
        let (first, id, sequence) = publish_at(&mut window, begin);
        assert_eq!((id.as_str(), sequence), ("p", 1));
        let late = begin + PRODUCER_IDLE_MAX + Duration::from_secs(1);
        let (second, id, sequence) = publish_at(&mut window, late);
        assert_eq!((id.as_str(), sequence), ("p", 2), "the first is unconfirmed");
        window.confirm(confirmed(&first)).unwrap();
        window.confirm(confirmed(&second)).unwrap();
        let (third, id, sequence) = publish_at(&mut window, begin + PRODUCER_IDLE_MAX / 2);
        assert_eq!((id.as_str(), sequence), ("p", 3));
        window.confirm(confirmed(&third)).unwrap();
        let (_, id, sequence) = publish_at(&mut window, late + Duration::from_secs(60));
        assert_eq!((id.as_str(), sequence), ("p-1", 1));
    }
}
