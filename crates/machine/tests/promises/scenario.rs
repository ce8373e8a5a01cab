//! Random settings, workers and operations, within what the server's validation accepts.

use std::fmt::Debug;

use dwell_machine::*;
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::calendar::{CALENDAR, START_MS};

pub const QUEUE: &str = "jobs";
/// The queue that returns dead letters to [`QUEUE`].
pub const WAIT: &str = "wait";
pub const EXCHANGE: &str = "later";
const IDS: [&str; 3] = ["x", "y", "z"];
const UPDATABLE: &str = "attempts_max default_delay_ms message_ttl_ms messages_max bytes_max overflow paused \
    backoff aging_ms work_timeout_ms rate_limit concurrency_max group_rate_limit group_concurrency_max round_robin failed";

#[derive(Debug, Clone)]
pub struct Scenario {
    pub settings: QueueSettings,
    /// The kind of each worker, and its number of handlers.
    pub workers: Vec<(Kind, usize)>,
    pub ops: Vec<Op>,
    /// If this is set, messages reach the consumers only when a coordinator takes them.
    pub partition: Option<Partition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Prefetch,
    OnDemand,
    Receive,
    Amqp,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Job {
    pub id: &'static str,
    pub group: &'static str,
    pub priority: u32,
    pub delay_ms: u64,
    pub ttl_ms: u64,
    pub expires_in_ms: u64,
    pub action: Option<ConflictAction>,
    pub max_wait_ms: u64,
    pub via_exchange: bool,
    /// Whether the job crashes the worker that runs it.
    pub is_poison: bool,
}

impl Job {
    pub fn replaces_body(&self) -> bool {
        matches!(self.action, Some(ConflictAction::Replace | ConflictAction::ReplaceBody))
    }
}

#[derive(Debug, Clone, Copy)]
pub enum Verdict {
    Ack,
    Fail(u64),
    Snooze(u64),
    Reject,
}

/// An operation. The index of a worker or handler wraps around.
#[derive(Debug, Clone)]
pub enum Op {
    /// Publishes a job this many times.
    Publish(Job, usize),
    Finish(usize, Verdict),
    /// Advances the clock with punctual ticks.
    Wait(u64),
    /// Advances the clock without ticks.
    Stall(u64),
    Connect(usize),
    /// Breaks a worker's connection while its handlers keep running.
    Disconnect(usize),
    Crash(usize),
    Failover,
    Reopen,
    /// Redeclares the calendar, so that it is open only during this hour of each day.
    OpenAt(u64),
    UpdateTimeZones,
    /// Tests the autoscaling metric with this lead time.
    Measure(u64),
    Send(Box<Command>),
}

/// Returns the default value most of the time, and shrinks toward it.
pub fn sometimes<T: Clone + Debug + Default + 'static>(values: &[T]) -> impl Strategy<Value = T> + use<T> {
    (weighted(0.3), select(values.to_vec())).prop_map(|(is_set, value)| if is_set { value } else { T::default() })
}

fn delivery_settings() -> impl Strategy<Value = QueueSettings> {
    let rates = [(1, 1000, 1), (5, 1000, 1), (2, 1000, 3), (50, 1000, 1)]
        .map(|(count, interval_ms, burst)| Some(RateLimit { count, interval_ms, burst }));
    let limits = (sometimes(&rates), sometimes(&rates), sometimes(&[1, 3]), sometimes(&[2, 3]));
    let order = (any::<bool>(), sometimes(&[1000]), sometimes(&[Some(1)]), sometimes(&[0, 200]));
    (limits, order, weighted(0.1), weighted(0.1)).prop_map(|(limits, order, single_active_consumer, paused)| {
        let mut it = QueueSettings { single_active_consumer, paused, lease_timeout_ms: 2000, ..Default::default() };
        (it.rate_limit, it.group_rate_limit, it.concurrency_max, it.group_concurrency_max) = limits;
        (it.round_robin, it.aging_ms, it.priority_max, it.default_delay_ms) = order;
        it.history = Some(HistorySettings { all_messages: true, ..Default::default() });
        it
    })
}

fn settings() -> impl Strategy<Value = QueueSettings> {
    let backoffs = [(0, 0), (1, 0), (2, 50)]
        .map(|(kind, jitter_percent)| Some(Backoff { kind, base_ms: 400, cap_ms: 3000, jitter_percent }));
    let retries = (select(vec![0, 1, 2, 3]), sometimes(&backoffs), sometimes(&[1000]));
    let targets = [WAIT, WAIT, WAIT, "missing"]
        .map(|queue| Some(DeadLetter { exchange: String::new(), routing_key: Some(queue.into()) }));
    let failed = [(true, 0, 0), (false, 2000, 0), (false, 0, 4096)]
        .map(|(discard, retention_ms, bytes_max)| Some(FailedSettings { discard, retention_ms, bytes_max }));
    let failures = (sometimes(&targets), sometimes(&[1, 2]), sometimes(&failed), sometimes(&[1000, 5000]));
    let length = (sometimes(&[2, 6]), sometimes(&[0, 0, 40]), sometimes(&[0, 0, 24]), 0..3, weighted(0.2));
    let amqp = (sometimes(&[QueueType::Classic, QueueType::Quorum]), weighted(0.3), any::<bool>());
    (delivery_settings(), retries, failures, length, amqp).prop_map(|(mut it, retries, failures, length, amqp)| {
        (it.attempts_max, it.backoff, it.work_timeout_ms) = retries;
        (it.dead_letter, it.dead_letter_strategy, it.failed, it.message_ttl_ms) = failures;
        it.failed = it.failed.filter(|_| it.dead_letter.is_none());
        (it.messages_max, it.bytes_max, it.ready_bytes_max, it.overflow, it.limits_ready) = length;
        if let (queue_type @ (QueueType::Classic | QueueType::Quorum), ignores_priority, dead_letters) = amqp {
            let overflow = match it.overflow() {
                Overflow::Reject if dead_letters => AmqpOverflow::RejectPublishDlx,
                Overflow::Reject => AmqpOverflow::RejectPublish,
                _ => AmqpOverflow::DropHead,
            };
            let queue_type = queue_type.into();
            let overflow = overflow.into();
            it.amqp = Some(AmqpSettings { queue_type, overflow, ignores_priority, ..Default::default() });
            it.limits_ready = true;
        }
        it
    })
}

fn job() -> impl Strategy<Value = Job> {
    use ConflictAction::*;
    let action = select(vec![None, Some(Replace), Some(Replace), Some(ReplaceBody), Some(ReplaceDueTime), Some(Keep)]);
    let identity = (select(vec!["", "", "", "x", "x", "y", "z"]), select(vec!["", "a", "a", "b", "c"]));
    let times = (sometimes(&[100, 1000, 3000]), sometimes(&[0, 0, 500]), sometimes(&[0, 0, 2000]));
    let traits = (sometimes(&[1, 2]), weighted(0.2), weighted(0.1));
    (identity, times, traits, action, any::<bool>()).prop_map(|((id, group), times, traits, action, is_bounded)| {
        let mut it = Job { id, group, action: action.filter(|_| !id.is_empty()), ..Job::default() };
        (it.delay_ms, it.ttl_ms, it.expires_in_ms) = times;
        (it.priority, it.via_exchange, it.is_poison) = traits;
        if is_bounded && matches!(it.action, Some(Replace | ReplaceDueTime)) {
            it.max_wait_ms = it.delay_ms + 50;
        }
        it
    })
}

/// Returns a command that an operator sends.
fn command() -> impl Strategy<Value = Command> {
    let [now, soon] = [0, 700].map(|delay_ms| Mutation::Reschedule(Reschedule { delay_ms, due_at_ms: 0 }));
    let recall = Mutation::Recall(Recall {});
    let [expire, retry] = [Mutation::ExpireNow(ExpireNow {}), Mutation::Retry(Retry {})];
    let mutation = || select([recall, recall, now, now, soon, expire, retry].map(Some).to_vec());
    let filter = (0..5, sometimes(&[1])).prop_map(|(state, priority_min)| {
        let scheduled = state == 1;
        let ready = state == 2;
        let failed = state == 3;
        Filter { scheduled, ready, failed, retained: failed, priority_min, ..Filter::default() }
    });
    let binding = Binding {
        exchange: EXCHANGE.into(),
        destination: QUEUE.into(),
        routing_key: QUEUE.into(),
        ..Default::default()
    };
    let fields = subsequence(UPDATABLE.split(' ').map(String::from).collect::<Vec<_>>(), 1..8);
    prop_oneof![
        6 => (select(IDS.to_vec()), mutation(), weighted(0.3)).prop_map(move |(id, mutation, revoke)| {
            let revoke = revoke && mutation != Some(retry);
            let queue = QUEUE.into();
            let message_id = id.into();
            Command::MutateById(MutateById { queue, message_id, mutation, revoke, ..Default::default() })
        }),
        2 => (filter, mutation(), weighted(0.3)).prop_map(move |(filter, mutation, revoke)| {
            let revoke = revoke && mutation != Some(retry);
            let queue = QUEUE.into();
            Command::MutateMatching(MutateMatching { queue, filter, mutation, revoke, ..Default::default() })
        }),
        2 => select(vec![QUEUE, WAIT]).prop_map(move |queue| {
            Command::MutateMatching(MutateMatching { queue: queue.into(), mutation: Some(retry), ..Default::default() })
        }),
        1 => Just(Command::MoveMatching(MoveMatching { queue: WAIT.into(), to: QUEUE.into(), ..Default::default() })),
        2 => (settings().boxed(), fields).prop_map(|(settings, mut fields)| {
            // These two settings exclude each other, so they change together.
            fields.extend(fields.contains(&"failed".into()).then(|| "dead_letter".into()));
            Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields })
        }),
        1 => select(vec![Command::Bind(binding.clone()), Command::Unbind(Unbind { binding })]),
        1 => Just(Command::Release(Release { limit: 1 })),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    use Verdict::*;
    let verdict = select(vec![Ack, Ack, Ack, Fail(0), Fail(0), Fail(600), Snooze(0), Snooze(1500), Reject]);
    prop_oneof![
        1 => Just(Op::Reopen),
        14 => (job().boxed(), sometimes(&[1, 3])).prop_map(|(job, more)| Op::Publish(job, more + 1)),
        14 => (0..6_usize, verdict).prop_map(|(handler, verdict)| Op::Finish(handler, verdict)),
        7 => select(vec![1, 100, 100, 400, 400, 1000, 1000, 2500, 21_000]).prop_map(Op::Wait),
        2 => select(vec![1, 150, 1100]).prop_map(Op::Stall),
        4 => (0..3_usize).prop_map(Op::Connect),
        1 => (0..3_usize).prop_map(Op::Disconnect),
        1 => (0..3_usize).prop_map(Op::Crash),
        1 => Just(Op::Failover),
        3 => select(vec![0, 100, 900, 3000]).prop_map(Op::Measure),
        7 => command().boxed().prop_map(|command| Op::Send(Box::new(command))),
    ]
}

pub fn any_scenario() -> impl Strategy<Value = Scenario> {
    let worker = (select(vec![Kind::Prefetch, Kind::OnDemand, Kind::Receive, Kind::Amqp]), 1..4_usize);
    let focus = (weighted(0.35), weighted(0.25), weighted(0.2));
    (vec(op(), 1..100), vec(worker, 1..4), settings(), focus).prop_map(|(mut ops, workers, settings, focus)| {
        ops.iter_mut().for_each(|op| concentrate(op, focus));
        Scenario { settings, workers, ops, partition: None }
    })
}

/// Returns short scenarios in which jobs with the same IDs are about to meet when the autoscaling metric is read.
pub fn upcoming_conflicts() -> impl Strategy<Value = Scenario> {
    let publish = (job(), select(&IDS[..2]), 0..5_u64, any::<bool>()).prop_map(|(job, id, delay, via_exchange)| {
        let action = job.action.or(Some(ConflictAction::Replace)).filter(|_| !job.is_poison);
        let Job { group, priority, .. } = job;
        Op::Publish(Job { id, group, priority, action, delay_ms: delay * 200, via_exchange, ..Job::default() }, 1)
    });
    (vec(prop_oneof![publish.boxed(), op().boxed()], 1..16), 1..3_u32).prop_map(|(ops, group_concurrency_max)| {
        let history = Some(HistorySettings { all_messages: true, ..Default::default() });
        let settings = QueueSettings { group_concurrency_max, history, lease_timeout_ms: 2000, ..Default::default() };
        let ops = ops.into_iter().flat_map(|op| [op, Op::Measure(750)]).collect();
        Scenario { settings, workers: vec![(Kind::Prefetch, 1)], ops, partition: None }
    })
}

/// Returns scenarios in which the queue opens and closes, by the clock and because its hours change.
pub fn around_an_opening() -> impl Strategy<Value = Scenario> {
    let pause = select(vec![0, 1000, 3000, 6000]).prop_map(|after_ms: u64| {
        let settings = QueueSettings { paused_until_ms: START_MS + after_ms, ..Default::default() };
        let fields = vec!["paused_until_ms".into()];
        Op::Send(Box::new(Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields })))
    });
    let change = prop_oneof![(7..10_u64).prop_map(Op::OpenAt), Just(Op::UpdateTimeZones), Just(Op::Failover), pause];

    (any_scenario().boxed(), vec((0..40_usize, change.boxed()), 0..8)).prop_map(|(mut scenario, changes)| {
        scenario.settings.calendar = CALENDAR.into();
        for (index, change) in changes {
            scenario.ops.insert(index.min(scenario.ops.len()), change);
        }
        scenario
    })
}

/// Returns scenarios for the first of three partitions, without the settings that a coordinator refuses.
pub fn in_a_partition() -> impl Strategy<Value = Scenario> {
    let restrict = |settings: &mut QueueSettings| {
        settings.rate_limit = None;
        settings.concurrency_max = 0;
        settings.single_active_consumer = false;
    };
    any_scenario().prop_map(move |mut scenario| {
        restrict(&mut scenario.settings);
        for op in &mut scenario.ops {
            if let Op::Send(command) = op
                && let Command::UpdateQueue(update) = &mut **command
            {
                restrict(&mut update.settings);
            }
        }
        Scenario { partition: Some(Partition { index: 0, count: 3 }), ..scenario }
    })
}

/// Directs an operation at one ID or one group, or makes its ticks late. Rules rarely meet in a uniform mix.
fn concentrate(op: &mut Op, (one_id, one_group, is_late): (bool, bool, bool)) {
    match op {
        Op::Publish(job, _) => {
            if one_id && job.id.is_empty() {
                job.action = Some(ConflictAction::Replace);
            }
            job.id = if one_id { IDS[0] } else { job.id };
            job.group = if one_group { "a" } else { job.group };
        }
        Op::Send(command) if one_id => {
            if let Command::MutateById(it) = &mut **command {
                it.message_id = IDS[0].into();
            }
        }
        Op::Wait(duration_ms @ ..1000) if is_late => *op = Op::Stall(*duration_ms),
        _ => {}
    }
}
