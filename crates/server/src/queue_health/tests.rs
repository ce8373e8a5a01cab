//! Tests that a queue's status tells whether its due work gets done, on the real state machine.

use std::collections::BTreeMap;
use std::ops::Range;

use dwell_machine::{
    Ack, CalendarDefinition, Command, DeclareCalendar, DeclareQueue, Extend, FailedSettings, LATE_AFTER_MS, Lease,
    Machine, MemoryStore, Nack, Publish, PublishMessage, QueueSettings, RateLimit, Receive, Release, Reply,
    UpdateQueue, Vitals, WeeklyPeriod, read_message,
};
use dwell_proto::v1::{QueueStatus, WaitCause};
use proptest::prelude::*;

use super::assessment::{ABANDONMENT_MS_MIN, Assessment};
use super::series::Activity;

const QUEUE: &str = "jobs";
const MINUTE_MS: u64 = 60_000;
const LIMIT_MS: u64 = 5 * MINUTE_MS;
const LEASE_MS: u64 = 4 * MINUTE_MS;
const CALENDAR: &str = "breaks";
/// The minutes since the start at which [`CALENDAR`] is closed.
const CLOSED_MINUTES: Range<u64> = 4..12;

/// An action of a client, the passing of time, or a restart. Those that need a lease use the oldest delivery.
#[derive(Debug, Clone, Copy)]
enum Operation {
    Publish { delay_ms: u64 },
    Receive,
    Ack,
    Fail { delay_ms: u64 },
    Reject,
    Snooze { delay_ms: u64 },
    Requeue,
    Extend,
    Pause(bool),
    PauseFor(u64),
    Wait(u64),
    Restart,
}

/// A queue, and what its clients know about their jobs.
struct Scenario {
    machine: Machine,
    store: MemoryStore,
    published: u64,
    /// The due time of each job that has not succeeded, by ID. Only a snooze changes it.
    unfinished: BTreeMap<String, u64>,
    /// The deliveries that have not been settled, with their jobs' IDs. Some leases may have expired.
    deliveries: Vec<(String, Lease)>,
    /// The periods in which the queue has been open. The current one has no end.
    periods_ms: Vec<Range<u64>>,
}

impl Scenario {
    fn new(settings: QueueSettings) -> Scenario {
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let periods_ms = std::iter::once(0..u64::MAX).collect();
        let mut scenario =
            Scenario { machine, store, published: 0, unfinished: BTreeMap::new(), deliveries: vec![], periods_ms };

        let settings = QueueSettings { stalled_after_ms: LIMIT_MS, lease_timeout_ms: LEASE_MS, ..settings };
        scenario.run_until(MINUTE_MS);
        scenario.apply(declare_calendar());
        scenario.apply(Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), settings, ..Default::default() }));
        scenario
    }

    fn after(settings: QueueSettings, operations: &[Operation]) -> Scenario {
        let mut scenario = Scenario::new(settings);
        for operation in operations {
            scenario.run(*operation);
        }
        scenario
    }

    fn run(&mut self, operation: Operation) {
        let start_ms = self.machine.now_ms();
        self.perform(operation);

        let now_ms = self.machine.now_ms();
        let mut edges_ms =
            [self.settings().paused_until_ms, CLOSED_MINUTES.start * MINUTE_MS, CLOSED_MINUTES.end * MINUTE_MS, now_ms];
        edges_ms.sort_unstable();
        for at_ms in edges_ms.into_iter().filter(|at_ms| (start_ms..=now_ms).contains(at_ms)) {
            let is_open = self.is_open_at(at_ms);
            let was_open = self.periods_ms.last().is_some_and(|period| period.end == u64::MAX);
            if is_open && !was_open {
                self.periods_ms.push(at_ms..u64::MAX);
            } else if was_open && !is_open {
                self.periods_ms.last_mut().unwrap().end = at_ms;
            }
        }
    }

    /// Returns the time for which the queue has been open since `due_ms`.
    fn open_ms_since(&self, due_ms: u64) -> u64 {
        let overlap_ms =
            |period: &Range<u64>| period.end.min(self.machine.now_ms()).saturating_sub(period.start.max(due_ms));
        self.periods_ms.iter().map(overlap_ms).sum()
    }

    /// Returns whether a job has been due for the limit, and for all of an open period.
    fn has_outlasted_a_period(&self, due_ms: u64) -> bool {
        let is_outlasted = |period: &Range<u64>| due_ms <= period.start && period.end < u64::MAX;
        self.machine.now_ms() >= due_ms + LIMIT_MS && self.periods_ms.iter().any(is_outlasted)
    }

    fn settings(&self) -> QueueSettings {
        self.machine.queue(QUEUE).unwrap().settings
    }

    /// Returns whether the current settings allow deliveries at a time.
    fn is_open_at(&self, at_ms: u64) -> bool {
        let settings = self.settings();
        let is_closed = !settings.calendar.is_empty() && CLOSED_MINUTES.contains(&(at_ms / MINUTE_MS));
        !settings.paused && at_ms >= settings.paused_until_ms && !is_closed
    }

    fn perform(&mut self, operation: Operation) {
        let now_ms = self.machine.now_ms();
        match operation {
            Operation::Publish { delay_ms } => self.publish(delay_ms),
            Operation::Receive => self.receive(),
            Operation::Ack => {
                let ack = |leases| Command::Ack(Ack { queue: QUEUE.into(), leases });
                if let Some(job) = self.settle(ack) {
                    self.unfinished.remove(&job);
                }
            }
            Operation::Fail { delay_ms } => {
                self.nack(Nack { delay_ms, ..Nack::default() });
            }
            Operation::Reject => {
                self.nack(Nack { reject: true, ..Nack::default() });
            }
            Operation::Snooze { delay_ms } => {
                if let Some(job) = self.nack(Nack { delay_ms, skip_attempt_count: true, ..Nack::default() }) {
                    self.unfinished.insert(job, now_ms + delay_ms);
                }
            }
            Operation::Requeue => {
                self.nack(Nack { skip_attempt_count: true, ..Nack::default() });
            }
            Operation::Extend => {
                let leases = self.deliveries.iter().map(|(_, lease)| *lease).collect();
                self.apply(Command::Extend(Extend { queue: QUEUE.into(), leases, lease_timeout_ms: LEASE_MS }));
            }
            Operation::Pause(paused) => {
                let settings = QueueSettings { paused, ..QueueSettings::default() };
                let fields = vec!["paused".to_owned()];
                self.apply(Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields }));
            }
            Operation::PauseFor(duration_ms) => {
                let settings = QueueSettings { paused_until_ms: now_ms + duration_ms, ..QueueSettings::default() };
                let fields = vec!["paused_until_ms".to_owned()];
                self.apply(Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields }));
            }
            Operation::Wait(duration_ms) => self.run_until(now_ms + duration_ms),
            Operation::Restart => self.machine = Machine::open(&self.store).unwrap(),
        }
    }

    fn apply(&mut self, command: Command) -> Reply {
        let now_ms = self.machine.now_ms();
        let reply = self.machine.apply(&mut self.store, now_ms, vec![command]).unwrap().replies.remove(0);
        assert!(!matches!(reply, Reply::Refused(_)), "{reply:?}");
        reply
    }

    fn run_until(&mut self, until_ms: u64) {
        while let Some(at_ms) = self.machine.next_wake_ms().filter(|at_ms| *at_ms <= until_ms) {
            self.machine.apply(&mut self.store, at_ms, vec![Command::Release(Release::default())]).unwrap();
        }
        self.machine.apply(&mut self.store, until_ms, Vec::new()).unwrap();
    }

    fn publish(&mut self, delay_ms: u64) {
        self.published += 1;
        let job = self.published.to_string();
        let mut message = PublishMessage { routing_key: QUEUE.into(), delay_ms, ..PublishMessage::default() };
        message.content.message_id.clone_from(&job);

        self.apply(Command::Publish(Publish { messages: vec![message], producer: None }));
        self.unfinished.insert(job, self.machine.now_ms() + delay_ms);
    }

    fn receive(&mut self) {
        let receive = Receive { queue: QUEUE.into(), messages_max: 1, lease_timeout_ms: LEASE_MS, bytes_max: 0 };
        let Reply::Received { deliveries, .. } = self.apply(Command::Receive(receive)) else { return };
        for delivery in deliveries {
            let message = read_message(&self.store, delivery.queue, delivery.sequence).unwrap().unwrap();
            let lease = Lease { sequence: delivery.sequence, token: delivery.token };
            self.deliveries.push((message.content.message_id.clone(), lease));
        }
    }

    fn nack(&mut self, options: Nack) -> Option<String> {
        self.settle(|leases| Command::Nack(Nack { queue: QUEUE.into(), leases, ..options }))
    }

    /// Settles the oldest delivery. Returns its job, unless there is none or its lease has expired.
    fn settle(&mut self, command: impl FnOnce(Vec<Lease>) -> Command) -> Option<String> {
        if self.deliveries.is_empty() {
            return None;
        }

        let (job, lease) = self.deliveries.remove(0);
        let reply = self.apply(command(vec![lease]));
        matches!(reply, Reply::Settled { lost } if lost.is_empty()).then_some(job)
    }

    /// Assesses the queue as a node does that has just started, and so knows only the replicated state.
    fn assess(&self) -> Assessment {
        let vitals = self.machine.vitals(&self.store, QUEUE).unwrap().unwrap();
        Assessment { vitals, activity: Activity::default(), now_ms: self.machine.now_ms(), push_problem: None }
    }

    fn verdict(&self) -> (QueueStatus, WaitCause) {
        self.assess().verdict()
    }

    /// Checks a status against the jobs. An abandoned job counts for [`ABANDONMENT_MS_MIN`], which no scenario exceeds.
    fn check(&self, queue: &Assessment) -> Result<(), &'static str> {
        let is_overdue = |due_ms: &u64| self.open_ms_since(*due_ms) >= LIMIT_MS;
        let may_stall = |due_ms: &u64| is_overdue(due_ms) || self.has_outlasted_a_period(*due_ms);
        let (status, cause) = queue.verdict();
        let is_open = self.is_open_at(queue.now_ms);
        let is_withheld = matches!(status, QueueStatus::Paused | QueueStatus::Closed);
        let has_just_opened = self.periods_ms.last().is_some_and(|period| queue.now_ms < period.start + LATE_AFTER_MS);
        // A note that scheduled messages have no worker does not report a job.
        let is_idle = status == QueueStatus::Waiting && queue.vitals.waiting_since_ms.is_none();
        if (status == QueueStatus::Healthy || is_idle) && self.unfinished.values().any(is_overdue) {
            Err("a job has not succeeded in time, but the queue is healthy")
        } else if self.unfinished.is_empty() && status != QueueStatus::Healthy && !is_withheld {
            Err("all jobs have succeeded, but the queue reports a problem")
        } else if status != QueueStatus::Failing && is_withheld == is_open {
            Err("the status does not tell whether the queue is open")
        } else if status == QueueStatus::Stalled
            && cause != WaitCause::Retries
            && !self.unfinished.values().any(may_stall)
            || status == QueueStatus::Late && has_just_opened
        {
            Err("time counts although the queue was not open")
        } else {
            Ok(())
        }
    }
}

/// Declares a calendar that is closed only during [`CLOSED_MINUTES`] of each day.
fn declare_calendar() -> Command {
    let start = format!("00:{:02}", CLOSED_MINUTES.end);
    let end = format!("00:{:02}", CLOSED_MINUTES.start);
    let weekly = vec![WeeklyPeriod { days: (1..=7).collect(), start, end }];
    let definition = CalendarDefinition { time_zone: "UTC".into(), weekly, ..Default::default() };
    Command::DeclareCalendar(Box::new(DeclareCalendar { calendar: CALENDAR.into(), definition, ..Default::default() }))
}

fn minutes(max: u64) -> impl Strategy<Value = u64> {
    (0..=max).prop_map(|count| count * MINUTE_MS)
}

fn operation() -> impl Strategy<Value = Operation> {
    let settlement = prop_oneof![
        3 => Just(Operation::Ack),
        3 => minutes(7).prop_map(|delay_ms| Operation::Fail { delay_ms }),
        1 => Just(Operation::Reject),
        1 => minutes(7).prop_map(|delay_ms| Operation::Snooze { delay_ms: delay_ms + 1 }),
        1 => Just(Operation::Requeue),
    ];
    prop_oneof![
        2 => minutes(1).prop_map(|delay_ms| Operation::Publish { delay_ms }),
        5 => Just(Operation::Receive),
        4 => settlement,
        2 => Just(Operation::Extend),
        1 => proptest::bool::weighted(0.2).prop_map(Operation::Pause),
        1 => minutes(7).prop_map(Operation::PauseFor),
        5 => minutes(3).prop_map(Operation::Wait),
        1 => Just(Operation::Restart),
    ]
}

/// Returns settings without a rate limit, because the time that a message waits for one does not count.
fn settings() -> impl Strategy<Value = QueueSettings> {
    let ttl_ms = prop_oneof![3 => Just(0), 1 => Just(2 * MINUTE_MS)];
    let calendar = prop::sample::select(vec!["", CALENDAR]).prop_map(String::from);
    (0..4_u32, ttl_ms, any::<bool>(), calendar).prop_map(|(attempts_max, message_ttl_ms, discard, calendar)| {
        let failed = discard.then_some(FailedSettings { discard, ..FailedSettings::default() });
        QueueSettings { attempts_max, message_ttl_ms, failed, calendar, ..QueueSettings::default() }
    })
}

proptest! {
    #[test]
    fn a_queue_is_not_healthy_while_a_due_message_has_not_succeeded_in_time(
        settings in settings(),
        operations in prop::collection::vec(operation(), 1..50),
    ) {
        let mut scenario = Scenario::after(settings, &[PUBLISH]);
        for operation in operations {
            scenario.run(operation);
            if scenario.machine.now_ms() >= ABANDONMENT_MS_MIN {
                break;
            }
            prop_assert_eq!(scenario.check(&scenario.assess()), Ok(()));
        }
    }
}

const PUBLISH: Operation = Operation::Publish { delay_ms: 0 };

/// Asserts that `operations` lead to a verdict, and that the property fails for a server that overlooks its evidence.
fn assert_detected(
    settings: QueueSettings,
    operations: &[Operation],
    expected: (QueueStatus, WaitCause),
    overlook: impl FnOnce(&mut Vitals),
) {
    let mut scenario = Scenario::after(settings, operations);
    scenario.run(Operation::Restart);
    let mut queue = scenario.assess();
    assert_eq!(queue.verdict(), expected);
    assert_eq!(scenario.check(&queue), Ok(()));

    overlook(&mut queue.vitals);
    assert!(scenario.check(&queue).is_err());
}

#[test]
fn a_message_without_a_worker_stalls_its_queue() {
    let expected = (QueueStatus::Stalled, WaitCause::NoConsumers);
    assert_detected(QueueSettings::default(), &[PUBLISH, Operation::Wait(LIMIT_MS)], expected, |vitals| {
        vitals.waiting_since_ms = None;
        vitals.obstacle = None;
    });
}

#[test]
fn lateness_is_measured_from_the_opening_or_the_end_of_a_pause() {
    let wait = Operation::Wait((CLOSED_MINUTES.end - 1) * MINUTE_MS);
    for (calendar, operations) in [
        (CALENDAR, vec![Operation::Publish { delay_ms: (CLOSED_MINUTES.start - 1) * MINUTE_MS }, wait]),
        ("", vec![PUBLISH, Operation::PauseFor((CLOSED_MINUTES.end - 1) * MINUTE_MS), wait]),
        ("", vec![PUBLISH, Operation::Pause(true), wait, Operation::Pause(false)]),
    ] {
        let settings = QueueSettings { calendar: calendar.into(), ..QueueSettings::default() };
        let mut scenario = Scenario::after(settings, &operations);
        scenario.run(Operation::Restart);
        assert_eq!(scenario.verdict().0, QueueStatus::Waiting);

        scenario.run(Operation::Wait(LIMIT_MS - 1));
        assert_eq!(scenario.verdict().0, QueueStatus::Late);

        scenario.run(Operation::Wait(1));
        assert_eq!(scenario.verdict().0, QueueStatus::Stalled);
    }
}

#[test]
fn open_time_adds_up_across_a_closing() {
    let open_ms = (CLOSED_MINUTES.start - 1) * MINUTE_MS;
    let settings = QueueSettings { calendar: CALENDAR.into(), ..QueueSettings::default() };
    let mut scenario = Scenario::after(settings, &[PUBLISH, Operation::Wait((CLOSED_MINUTES.end - 1) * MINUTE_MS)]);
    scenario.run(Operation::Restart);

    scenario.run(Operation::Wait(LIMIT_MS - open_ms - 1));
    assert_eq!(scenario.verdict().0, QueueStatus::Late);

    scenario.run(Operation::Wait(1));
    assert_eq!(scenario.verdict(), (QueueStatus::Stalled, WaitCause::NoConsumers));
}

#[test]
fn a_message_that_outlasts_a_short_open_period_stalls_its_queue_once_the_limit_has_passed() {
    let pause = |duration_ms| [Operation::PauseFor(duration_ms), Operation::Wait(duration_ms)];
    let period = [Operation::Wait(MINUTE_MS)];
    for (paused_ms, status) in [(MINUTE_MS, QueueStatus::Waiting), (LIMIT_MS, QueueStatus::Stalled)] {
        let operations = [&[PUBLISH][..], &pause(MINUTE_MS), &period, &pause(paused_ms)].concat();
        assert_eq!(Scenario::after(QueueSettings::default(), &operations).verdict().0, status);
    }
}

#[test]
fn a_hung_handler_that_extends_its_lease_stalls_its_queue() {
    let wait = Operation::Wait(3 * MINUTE_MS);
    let operations = [PUBLISH, Operation::Receive, wait, Operation::Extend, wait];
    let expected = (QueueStatus::Stalled, WaitCause::StillRunning);
    assert_detected(QueueSettings::default(), &operations, expected, |vitals| vitals.running_since_ms = None);
}

#[test]
fn retries_stall_a_queue_whether_their_backoff_is_short_or_long() {
    let attempt = |delay_ms| [Operation::Receive, Operation::Fail { delay_ms }, Operation::Wait(2 * MINUTE_MS)];
    for delay_ms in [2 * MINUTE_MS, 60 * MINUTE_MS] {
        let mut operations = vec![PUBLISH];
        operations.extend(attempt(delay_ms).repeat(3));
        operations.extend([Operation::Receive, Operation::Fail { delay_ms }]);

        let expected = (QueueStatus::Stalled, WaitCause::Retries);
        assert_detected(QueueSettings::default(), &operations, expected, |vitals| vitals.stalled_retries = 0);
    }
}

#[test]
fn an_expired_message_is_reported_for_an_hour_and_until_another_succeeds() {
    let settings = QueueSettings { message_ttl_ms: MINUTE_MS, ..QueueSettings::default() };
    let expiry = [PUBLISH, Operation::Wait(LIMIT_MS)];
    let failing = (QueueStatus::Failing, WaitCause::AbandonedMessages);
    assert_detected(settings.clone(), &expiry, failing, |vitals| vitals.abandonment = None);

    let success = [PUBLISH, Operation::Receive, Operation::Ack];
    let hour = [Operation::Wait(ABANDONMENT_MS_MIN)];
    for (rest, status) in [
        (success.to_vec(), QueueStatus::Failing),
        (hour.to_vec(), QueueStatus::Failing),
        ([&success[..], &hour[..]].concat(), QueueStatus::Healthy),
    ] {
        let operations = [&expiry[..], &rest[..]].concat();
        assert_eq!(Scenario::after(settings.clone(), &operations).verdict().0, status);
    }
}

#[test]
fn a_snooze_ends_a_stall_and_leaves_the_queue_waiting_for_a_worker() {
    let retry = [PUBLISH, Operation::Receive, Operation::Fail { delay_ms: LIMIT_MS }, Operation::Wait(LIMIT_MS)];
    let mut scenario = Scenario::after(QueueSettings::default(), &retry);
    assert_eq!(scenario.verdict(), (QueueStatus::Stalled, WaitCause::Retries));

    scenario.run(Operation::Receive);
    scenario.run(Operation::Snooze { delay_ms: 2 * LIMIT_MS });
    scenario.run(Operation::Wait(LIMIT_MS));
    assert_eq!(scenario.verdict(), (QueueStatus::Waiting, WaitCause::NoConsumers));
}

#[test]
fn a_rate_limited_backlog_is_stalled_only_if_it_does_not_drain() {
    let rate_limit = Some(RateLimit { count: 1, interval_ms: MINUTE_MS, burst: 1 });
    let mut scenario = Scenario::after(QueueSettings { rate_limit, ..QueueSettings::default() }, &[PUBLISH; 20]);
    for _ in 0..10 {
        scenario.run(Operation::Receive);
        scenario.run(Operation::Wait(MINUTE_MS / 2));
        assert_eq!(scenario.verdict(), (QueueStatus::Late, WaitCause::RateLimit));
        scenario.run(Operation::Ack);
        scenario.run(Operation::Wait(MINUTE_MS / 2));
    }

    scenario.run(Operation::Wait(MINUTE_MS));
    assert_eq!(scenario.verdict(), (QueueStatus::Stalled, WaitCause::NoConsumers));

    scenario.run(Operation::Pause(true));
    assert_eq!(scenario.verdict(), (QueueStatus::Paused, WaitCause::Paused));
}

#[test]
fn a_large_burst_does_not_hide_that_the_workers_have_stopped() {
    let rate_limit = Some(RateLimit { count: 1000, interval_ms: 24 * 60 * MINUTE_MS, burst: 1000 });
    let mut scenario = Scenario::after(QueueSettings { rate_limit, ..QueueSettings::default() }, &[PUBLISH; 60]);
    for _ in 0..50 {
        scenario.run(Operation::Receive);
        scenario.run(Operation::Ack);
    }

    scenario.run(Operation::Wait(LIMIT_MS));
    assert_eq!(scenario.verdict(), (QueueStatus::Stalled, WaitCause::NoConsumers));
}
