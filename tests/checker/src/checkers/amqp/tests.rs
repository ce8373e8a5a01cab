//! Tests the AMQP checker with one valid history and one short history for each kind of violation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::*;
use crate::checkers::check_all;
use crate::history::Recorder;
use crate::history::amqp::COPIES;

struct HistoryBuilder {
    recorder: Recorder,
    now_ms: Arc<AtomicU64>,
}

impl HistoryBuilder {
    fn new() -> HistoryBuilder {
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = now_ms.clone();
        let recorder = Recorder::with_clock(move || Duration::from_millis(clock.load(Ordering::Relaxed)));
        recorder.healed();
        HistoryBuilder { recorder, now_ms }
    }

    fn wait(self, milliseconds: u64) -> HistoryBuilder {
        self.now_ms.fetch_add(milliseconds, Ordering::Relaxed);
        self
    }

    /// Records a call. If `answer` is `None`, the outcome is recorded as unknown.
    fn call(self, call: AmqpCall, answer: Option<Answer>) -> HistoryBuilder {
        let invocation = self.recorder.invoke(0, Call::Amqp(call));
        match answer {
            Some(answer) => self.recorder.ok(invocation, answer),
            None => self.recorder.info(invocation, "broken"),
        }
        self.wait(1)
    }

    fn publish(self, mode: PublishMode, messages: &[(u64, Route)], answer: Option<Answer>) -> HistoryBuilder {
        self.call(AmqpCall::Publish { connection: 1, mode, messages: messages.to_vec() }, answer)
    }

    fn confirmed(self, message: u64, route: Route) -> HistoryBuilder {
        self.publish(PublishMode::Confirmed, &[(message, route)], Some(Answer::Done))
    }

    fn comes(self, queue: &str, message: u64, redelivered: bool, verdict: Verdict) -> HistoryBuilder {
        let arrived = Answer::Arrived { message, redelivered };
        self.call(AmqpCall::Receive { connection: 2, queue: queue.into() }, Some(arrived))
            .call(AmqpCall::Settle { queue: queue.into(), message, verdict }, None)
    }

    fn taken(self, queue: &str, message: u64) -> HistoryBuilder {
        self.comes(queue, message, false, Verdict::Ack)
    }

    fn copies_taken(self, message: u64) -> HistoryBuilder {
        self.taken(COPIES[0], message).taken(COPIES[1], message)
    }

    fn recalled(self, message: u64) -> HistoryBuilder {
        self.call(AmqpCall::Recall { message }, Some(Answer::Recalled { messages: 1 }))
    }

    fn violated(self) -> Vec<Invariant> {
        self.recorder.amqp_drained();
        check_all(&self.recorder.history()).violations.iter().map(|violation| violation.invariant).collect()
    }
}

#[test]
fn at_least_once_delivery_is_valid() {
    let history = HistoryBuilder::new()
        .confirmed(1, Route::Direct)
        .confirmed(2, Route::Parked(500))
        .confirmed(3, Route::Delayed(500))
        .confirmed(4, Route::Delayed(500))
        .recalled(4)
        .publish(PublishMode::Committed, &[(5, Route::Direct), (6, Route::Direct)], None)
        .publish(PublishMode::RolledBack, &[(7, Route::Direct)], Some(Answer::Done))
        .taken(WORK, 1)
        .comes(WORK, 1, true, Verdict::Ack)
        .wait(500)
        .comes(WORK, 2, false, Verdict::Reject)
        .taken(REJECTED, 2)
        .copies_taken(3);
    assert_eq!(history.violated(), []);
}

#[test]
fn every_violation_is_detected() {
    use Invariant::{Atomic, Early, Endings, Late, Loss, Order, Recall, StoredOnce};
    let direct = || HistoryBuilder::new().confirmed(1, Route::Direct);
    let delayed = || HistoryBuilder::new().confirmed(1, Route::Delayed(500));
    let two = [(1, Route::Direct), (2, Route::Direct)];
    let histories: [(HistoryBuilder, &[Invariant]); 14] = [
        (direct(), &[Loss]),
        (direct().comes(WORK, 1, false, Verdict::Requeue), &[Loss]),
        (direct().comes(WORK, 1, false, Verdict::Reject), &[Loss]),
        (delayed().wait(400).copies_taken(1), &[Early]),
        (HistoryBuilder::new().confirmed(1, Route::Parked(500)).taken(WORK, 1), &[Early]),
        (direct().wait(2 * RECOVERY_MS).taken(WORK, 1), &[Late]),
        (delayed().recalled(1).wait(500).copies_taken(1), &[Recall]),
        (direct().taken(WORK, 1).taken(REJECTED, 1), &[Endings]),
        (direct().taken(WORK, 1).taken(WORK, 1), &[StoredOnce]),
        (HistoryBuilder::new().taken(WORK, 1), &[StoredOnce]),
        (direct().confirmed(2, Route::Direct).taken(WORK, 2).taken(WORK, 1), &[Order]),
        (delayed().wait(500).taken(COPIES[0], 1), &[Loss, Atomic]),
        (HistoryBuilder::new().publish(PublishMode::Committed, &two, None).taken(WORK, 1), &[Atomic]),
        (HistoryBuilder::new().publish(PublishMode::RolledBack, &two, Some(Answer::Done)).taken(WORK, 1), &[Atomic]),
    ];
    for (number, (history, expected)) in histories.into_iter().enumerate() {
        assert_eq!(history.violated(), expected, "history {number}");
    }
}
