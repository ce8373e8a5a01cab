//! Short histories: one in which nothing is wrong, and one for each thing that can be.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::*;
use crate::checkers::check_all;
use crate::history::Recorder;
use crate::history::amqp::COPIES;

struct Story {
    recorder: Recorder,
    now_ms: Arc<AtomicU64>,
}

impl Story {
    fn new() -> Story {
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = now_ms.clone();
        let recorder = Recorder::with_clock(move || Duration::from_millis(clock.load(Ordering::Relaxed)));
        recorder.healed();
        Story { recorder, now_ms }
    }

    fn wait(self, milliseconds: u64) -> Story {
        self.now_ms.fetch_add(milliseconds, Ordering::Relaxed);
        self
    }

    /// Without an answer its outcome is unknown.
    fn call(self, call: AmqpCall, answer: Option<Answer>) -> Story {
        let invocation = self.recorder.invoke(0, Call::Amqp(call));
        match answer {
            Some(answer) => self.recorder.ok(invocation, answer),
            None => self.recorder.info(invocation, "broken"),
        }
        self.wait(1)
    }

    fn publish(self, manner: Manner, messages: &[(u64, Way)], answer: Option<Answer>) -> Story {
        self.call(AmqpCall::Publish { connection: 1, manner, messages: messages.to_vec() }, answer)
    }

    fn confirmed(self, message: u64, way: Way) -> Story {
        self.publish(Manner::Confirmed, &[(message, way)], Some(Answer::Done))
    }

    fn comes(self, queue: &str, message: u64, redelivered: bool, verdict: Verdict) -> Story {
        let arrived = Answer::Arrived { message, redelivered };
        self.call(AmqpCall::Receive { connection: 2, queue: queue.into() }, Some(arrived))
            .call(AmqpCall::Settle { queue: queue.into(), message, verdict }, None)
    }

    fn taken(self, queue: &str, message: u64) -> Story {
        self.comes(queue, message, false, Verdict::Ack)
    }

    fn copies_taken(self, message: u64) -> Story {
        self.taken(COPIES[0], message).taken(COPIES[1], message)
    }

    fn recalled(self, message: u64) -> Story {
        self.call(AmqpCall::Recall { message }, Some(Answer::Recalled { messages: 1 }))
    }

    fn violated(self) -> Vec<Invariant> {
        self.recorder.amqp_drained();
        check_all(&self.recorder.history()).violations.iter().map(|violation| violation.invariant).collect()
    }
}

#[test]
fn at_least_once_is_no_violation() {
    let story = Story::new()
        .confirmed(1, Way::Direct)
        .confirmed(2, Way::Parked(500))
        .confirmed(3, Way::Delayed(500))
        .confirmed(4, Way::Delayed(500))
        .recalled(4)
        .publish(Manner::Committed, &[(5, Way::Direct), (6, Way::Direct)], None)
        .publish(Manner::RolledBack, &[(7, Way::Direct)], Some(Answer::Done))
        .taken(WORK, 1)
        .comes(WORK, 1, true, Verdict::Ack)
        .wait(500)
        .comes(WORK, 2, false, Verdict::Reject)
        .taken(REJECTED, 2)
        .copies_taken(3);
    assert_eq!(story.violated(), []);
}

#[test]
fn whatever_is_wrong_is_seen() {
    use Invariant::{Atomic, Early, Endings, Late, Loss, Order, Recall, StoredOnce};
    let direct = || Story::new().confirmed(1, Way::Direct);
    let delayed = || Story::new().confirmed(1, Way::Delayed(500));
    let two = [(1, Way::Direct), (2, Way::Direct)];
    let stories: [(Story, &[Invariant]); 14] = [
        (direct(), &[Loss]),
        (direct().comes(WORK, 1, false, Verdict::Requeue), &[Loss]),
        (direct().comes(WORK, 1, false, Verdict::Reject), &[Loss]),
        (delayed().wait(400).copies_taken(1), &[Early]),
        (Story::new().confirmed(1, Way::Parked(500)).taken(WORK, 1), &[Early]),
        (direct().wait(2 * RECOVERY_MS).taken(WORK, 1), &[Late]),
        (delayed().recalled(1).wait(500).copies_taken(1), &[Recall]),
        (direct().taken(WORK, 1).taken(REJECTED, 1), &[Endings]),
        (direct().taken(WORK, 1).taken(WORK, 1), &[StoredOnce]),
        (Story::new().taken(WORK, 1), &[StoredOnce]),
        (direct().confirmed(2, Way::Direct).taken(WORK, 2).taken(WORK, 1), &[Order]),
        (delayed().wait(500).taken(COPIES[0], 1), &[Loss, Atomic]),
        (Story::new().publish(Manner::Committed, &two, None).taken(WORK, 1), &[Atomic]),
        (Story::new().publish(Manner::RolledBack, &two, Some(Answer::Done)).taken(WORK, 1), &[Atomic]),
    ];
    for (number, (story, expected)) in stories.into_iter().enumerate() {
        assert_eq!(story.violated(), expected, "story {number}");
    }
}
