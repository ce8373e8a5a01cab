use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::*;
use crate::checkers::check_steady;
use crate::history::{Lease, QueueFacts, Recorder, Settlement, Stored, StoredCopy, Topology};

const QUEUE: &str = "load";
const LEASE_MS: u64 = 600_000;

/// The history of message 1, which is sent at 1000 ms and confirmed at 1002 ms.
struct Script {
    recorder: Recorder,
    now_ms: Arc<AtomicU64>,
    delivered: Delivered,
}

impl Script {
    fn publishing(delay_ms: Option<u64>, due_at_ms: Option<i64>) -> Script {
        let now_ms = Arc::new(AtomicU64::new(1000));
        let clock = now_ms.clone();
        let recorder = Recorder::with_clock(move || Duration::from_millis(clock.load(Ordering::Relaxed)));
        let queue = QueueFacts { name: QUEUE.into(), lease_timeout_ms: LEASE_MS, ..QueueFacts::default() };
        recorder.topology(Topology { queues: vec![queue], ..Topology::default() });
        let message = Publication { message: 1, to: QUEUE.into(), delay_ms, due_at_ms, ..Publication::default() };
        let delivered = Delivered {
            message: 1,
            sequence: 1,
            published_at_ms: 1001,
            due_at_ms: due_ms(&message, 1001),
            ..Delivered::default()
        };
        let publish = recorder.invoke(0, Call::Publish { producer: None, messages: vec![message] });
        now_ms.store(1002, Ordering::Relaxed);
        let copies = vec![StoredCopy { queue: QUEUE.into(), sequence: 1, duplicate: false }];
        recorder.ok(publish, Answer::Published(vec![Stored { copies, refused: None }]));
        Script { recorder, now_ms, delivered }
    }

    fn due_at_5000() -> Script {
        Script::publishing(None, Some(5000))
    }

    fn reporting(mut self, change: impl FnOnce(&mut Delivered)) -> Script {
        change(&mut self.delivered);
        self
    }

    fn call(self, at_ms: u64, call: Call, answer: Answer) -> Script {
        self.now_ms.store(at_ms, Ordering::Relaxed);
        self.recorder.ok(self.recorder.invoke(1, call), answer);
        self
    }

    /// Adds a delivery with a new lease, which began at `leased_at_ms` in cluster time.
    fn deliver_leased(mut self, leased_at_ms: u64, at_ms: u64) -> Script {
        self.delivered.delivery_count = u32::try_from(self.delivered.token).unwrap();
        self.delivered.token += 1;
        self.delivered.deadline_ms = (leased_at_ms + LEASE_MS).cast_signed();
        self.repeat(at_ms)
    }

    fn deliver(self, at_ms: u64) -> Script {
        self.deliver_leased(at_ms, at_ms)
    }

    /// Adds a delivery with the latest lease.
    fn repeat(self, at_ms: u64) -> Script {
        let answer = Answer::Received(vec![self.delivered.clone()]);
        self.call(at_ms, Call::Receive { queue: QUEUE.into(), consumer: Some("consumer".into()) }, answer)
    }

    fn ack(self, at_ms: u64) -> Script {
        let lease = Lease { queue: QUEUE.into(), sequence: self.delivered.sequence, token: self.delivered.token };
        self.call(at_ms, Call::Settle { lease, settlement: Settlement::Ack }, Answer::Done)
    }

    fn kill(self, at_ms: u64) -> Script {
        self.now_ms.store(at_ms, Ordering::Relaxed);
        self.recorder.fault_started("kill", "", ["n1"]);
        self.recorder.fault_stopped("kill", "");
        self
    }

    fn violated(self) -> Vec<Invariant> {
        self.recorder.healed();
        let end = self.call(900_000, Call::Browse { queue: QUEUE.into() }, Answer::Found(Vec::new()));
        let report = check_steady(&end.recorder.history());
        assert_eq!(report.unchecked, [""; 0]);
        let mut violated: Vec<_> = report.violations.iter().map(|violation| violation.invariant).collect();
        violated.dedup();
        violated
    }
}

#[test]
fn a_message_may_arrive_on_time_or_arbitrarily_late() {
    assert_eq!(Script::due_at_5000().deliver(5000).ack(5001).violated(), []);
    assert_eq!(Script::publishing(Some(2000), None).deliver(3001).ack(3002).violated(), []);
    assert_eq!(Script::publishing(None, Some(900)).deliver(1003).ack(1004).violated(), []);
    let late = Script::due_at_5000();
    late.recorder.healed();
    let history = late.deliver(800_000).recorder.history();
    assert_eq!(check_steady(&history).violations, []);
}

#[test]
fn a_confirmed_message_that_never_arrives_is_lost() {
    assert_eq!(Script::due_at_5000().violated(), [Invariant::Loss]);
}

#[test]
fn a_message_that_was_never_published_is_reported() {
    let script = Script::due_at_5000().deliver(5000).ack(5001);
    let invented = script.reporting(|delivered| (delivered.message, delivered.sequence) = (7, 2));
    assert_eq!(invented.deliver(5002).ack(5003).violated(), [Invariant::StoredOnce]);
}

#[test]
fn one_millisecond_is_early_even_if_the_server_reports_otherwise() {
    assert_eq!(Script::due_at_5000().deliver_leased(5000, 4999).ack(5001).violated(), [Invariant::Early]);
    let delayed = Script::publishing(Some(2000), None);
    assert_eq!(delayed.deliver_leased(3001, 2999).ack(3002).violated(), [Invariant::Early]);
}

#[test]
fn a_postponed_due_time_is_reported() {
    for script in [Script::due_at_5000(), Script::publishing(Some(2000), None)] {
        let postponed = script.reporting(|delivered| delivered.due_at_ms = 7000);
        assert_eq!(postponed.deliver(7000).ack(7001).violated(), [Invariant::Early]);
    }
}

#[test]
fn a_fault_explains_the_repetition_of_an_unacknowledged_delivery() {
    assert_eq!(Script::due_at_5000().deliver(5000).kill(5001).deliver(6000).ack(6001).violated(), []);
    let buffered = Script::due_at_5000().kill(5001).deliver_leased(5000, 5900);
    assert_eq!(buffered.deliver(6000).ack(6001).violated(), []);
}

#[test]
fn any_other_repetition_is_reported() {
    let script = Script::due_at_5000;
    let histories = [
        ("no fault", script().deliver(5000).deliver(6000).ack(6001)),
        ("the same lease", script().deliver(5000).repeat(6000).ack(6001)),
        ("an earlier fault", script().kill(4000).deliver(5000).deliver(6000).ack(6001)),
        ("a later fault", script().deliver(5000).deliver(6000).kill(6001).ack(6002)),
        ("acknowledged before the fault", script().deliver(5000).ack(5001).kill(5002).repeat(6000)),
        ("acknowledged after the fault", script().deliver(5000).kill(5001).ack(5002).deliver(6000)),
        ("one fault for two", script().deliver(5000).kill(5001).deliver(6000).deliver(7000).ack(7001)),
    ];
    for (name, history) in histories {
        assert_eq!(history.violated(), [Invariant::Leases], "{name}");
    }
}
