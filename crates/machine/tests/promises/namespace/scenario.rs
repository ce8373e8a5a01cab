//! Random operations on two work queues, a dead-letter queue and a delayed exchange.

use dwell_machine::{Backoff, ConflictAction, DeadLetter, FailedSettings, QueueSettings};
use proptest::bool::weighted;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::promises::scenario::sometimes;

pub type Name = &'static str;

pub const A: Name = "a";
pub const B: Name = "b";
/// The dead-letter target of [`A`] and [`B`].
pub const DEAD: Name = "dead";
pub const EXCHANGE: Name = "x";
pub const HOLDING: Name = "x@delayed";
pub const DEDUPE_WINDOW_MS: u64 = 2000;
pub const DAY_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Clone, Copy, Default)]
pub struct Job {
    /// The queue that stores the job first. If that is [`HOLDING`], the job is published to the exchange.
    pub queue: Name,
    pub id: Name,
    pub group: Name,
    /// Whether the job has the header that bulk operations select.
    pub is_tagged: bool,
    /// Whether the body is so large that reading it ends a batch.
    pub is_heavy: bool,
    pub delay_ms: u64,
    pub ttl_ms: u64,
    pub expires_in_ms: u64,
    pub action: Option<ConflictAction>,
    pub dedupe: Option<Dedupe>,
}

/// A deduplication mode. All jobs with the same mode have the same deduplication ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dedupe {
    Window,
    Unique,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Ack,
    Fail(u64),
    Snooze(u64),
    Reject,
    /// Fails the attempt while the handler keeps running, like a pushed request that timed out.
    GiveUp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Recall,
    /// Sets this delay.
    Reschedule(u64),
    Expire,
    Retry,
    Move(Name),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Id(Name),
    /// The message with this index among those that the queue shows.
    Handle(usize),
    /// All tagged messages, in a bulk operation.
    Tagged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    pub queue: Name,
    pub verb: Verb,
    pub target: Target,
    pub revoke: bool,
    /// Whether the caller's recall pattern excludes the holding queue.
    pub is_restricted: bool,
}

/// The settings of a policy for [`A`] and [`B`]. A limit of 0 is unset.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rules {
    pub message_ttl_ms: u64,
    pub messages_max: u64,
    pub dead_letters: bool,
}

/// A change to the one schedule, which publishes to [`A`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScheduleChange {
    /// Declares or replaces the schedule, with three due times at this interval.
    Declare(u64),
    Pause,
    Resume,
    Delete,
}

/// An operation. The index of a handler or a message wraps around.
#[derive(Debug, Clone)]
pub enum Op {
    Publish(Job),
    /// Leases one message for a limited time.
    Receive(Name),
    /// Attaches a consumer that holds one message at a time.
    Subscribe(Name),
    Finish(usize, Verdict),
    /// Sends a request. A bulk operation completes the previous one, and runs only its own first batch.
    Request(Request),
    /// Runs the next batch of the bulk operation.
    Continue,
    /// Creates a queue, or changes its settings.
    Declare(Name, Box<QueueSettings>),
    Delete {
        queue: Name,
        if_empty: bool,
    },
    Bind(Name),
    Unbind(Name),
    Policy(Option<Rules>),
    Schedule(ScheduleChange),
    /// Advances the clock with punctual ticks.
    Wait(u64),
    /// Advances the clock, and stops all ticks until the next wait.
    Stall(u64),
    Reopen,
    /// Compares a queue with its import. The queue must have no consumers, groups or schedule.
    Transfer(Name),
}

pub fn plain_settings() -> QueueSettings {
    QueueSettings { lease_timeout_ms: 2000, dedupe_window_ms: DEDUPE_WINDOW_MS, ..Default::default() }
}

pub fn dead_letter_target() -> Option<DeadLetter> {
    Some(DeadLetter { exchange: String::new(), routing_key: Some(DEAD.into()) })
}

fn declaration(queue: Name) -> impl Strategy<Value = Op> {
    let backoff = Some(Backoff { kind: 0, base_ms: 400, cap_ms: 400, jitter_percent: 0 });
    let failed = [(true, 0, 0), (false, 2000, 0), (false, 90 * DAY_MS, 0), (false, 90 * DAY_MS, 100_000)]
        .map(|(discard, retention_ms, bytes_max)| Some(FailedSettings { discard, retention_ms, bytes_max }));
    let failures = (sometimes(&[1, 2]), sometimes(&[backoff]), sometimes(&failed), weighted(0.4));
    (failures, sometimes(&[0, 1000]), sometimes(&[0, 2])).prop_map(move |(failures, message_ttl_ms, messages_max)| {
        let (attempts_max, backoff, failed, dead_letters) = failures;
        let dead_letter = dead_letter_target().filter(|_| dead_letters && failed.is_none() && queue != DEAD);
        let limits = QueueSettings { message_ttl_ms, messages_max, ..plain_settings() };
        Op::Declare(queue, Box::new(QueueSettings { attempts_max, backoff, failed, dead_letter, ..limits }))
    })
}

fn job() -> impl Strategy<Value = Job> {
    let identity = (select(vec![A, A, A, B, HOLDING, HOLDING]), select(vec!["", "m", "m", "n"]), sometimes(&["", "g"]));
    let times = (sometimes(&[100, 1000, 3000]), sometimes(&[0, 500]), sometimes(&[700, 2000]));
    let action = sometimes(&[Some(ConflictAction::Replace), Some(ConflictAction::Keep)]);
    let dedupe = sometimes(&[Some(Dedupe::Window), Some(Dedupe::Unique)]);
    (identity, times, action, dedupe, weighted(0.7)).prop_map(|(identity, times, action, dedupe, is_tagged)| {
        let mut it = Job { is_tagged, ..Job::default() };
        (it.queue, it.id, it.group) = identity;
        (it.delay_ms, it.ttl_ms, it.expires_in_ms) = times;
        if it.queue == HOLDING && it.delay_ms == 0 {
            it.delay_ms = 1500;
        }
        it.action = action.filter(|_| !it.id.is_empty());
        it.dedupe = dedupe.filter(|_| it.action.is_none());
        it
    })
}

fn request(targets: &[Target]) -> impl Strategy<Value = Request> + use<> {
    use Verb::*;
    let verbs = vec![Recall, Recall, Recall, Reschedule(0), Reschedule(4000), Expire, Retry, Retry, Move(A), Move(B)];
    let selection = (select(vec![A, A, A, A, B, DEAD, DEAD, HOLDING]), select(targets.to_vec()));
    (selection, select(verbs), weighted(0.3), weighted(0.2)).prop_map(|(selection, verb, revoke, is_restricted)| {
        let (queue, target) = selection;
        match verb {
            Move(to) => {
                let verb = Move(if to == queue { DEAD } else { to });
                Request { queue, verb, target: Target::Tagged, revoke: false, is_restricted }
            }
            _ => Request { queue, verb, target, revoke: revoke && verb != Retry, is_restricted },
        }
    })
}

fn finish() -> impl Strategy<Value = Op> {
    use Verdict::*;
    let verdict = select(vec![Ack, Ack, Fail(0), Fail(600), Snooze(0), Snooze(1500), Reject, Reject, Reject, GiveUp]);
    (0..4_usize, verdict).prop_map(|(handler, verdict)| Op::Finish(handler, verdict))
}

/// Returns an operation of an administrator. It may take several commands.
fn administration() -> impl Strategy<Value = Vec<Op>> {
    use ScheduleChange::*;
    let queue = || select(vec![A, A, B, DEAD]);
    let rules = (sometimes(&[300, 1500]), sometimes(&[1, 3]), any::<bool>());
    let rules = rules.prop_map(|(message_ttl_ms, messages_max, dead_letters)| Rules {
        message_ttl_ms,
        messages_max,
        dead_letters,
    });
    let single = prop_oneof![
        5 => prop_oneof![declaration(A), declaration(A), declaration(B), declaration(DEAD)],
        2 => (queue(), any::<bool>()).prop_map(|(queue, if_empty)| Op::Delete { queue, if_empty }),
        3 => select(vec![A, B]).prop_map(Op::Bind),
        2 => select(vec![A, B]).prop_map(Op::Unbind),
        2 => proptest::option::weighted(0.7, rules).prop_map(Op::Policy),
        3 => select(vec![Declare(300), Declare(1000), Declare(1000), Pause, Resume, Delete]).prop_map(Op::Schedule),
    ];
    prop_oneof![8 => single.prop_map(|op| vec![op]), 1 => redeclaration()]
}

fn redeclaration() -> impl Strategy<Value = Vec<Op>> {
    (declaration(A), weighted(0.2))
        .prop_map(|(declare, if_empty)| vec![Op::Delete { queue: A, if_empty }, declare, Op::Bind(A)])
}

fn ops() -> BoxedStrategy<Vec<Op>> {
    use Target::*;
    let queue = || select(vec![A, A, A, A, B, DEAD]);
    let single = prop_oneof![
        14 => job().boxed().prop_map(Op::Publish),
        7 => queue().prop_map(Op::Receive),
        1 => queue().prop_map(Op::Subscribe),
        9 => finish(),
        12 => request(&[Id("m"), Id("m"), Id("n"), Handle(0), Handle(1), Tagged]).prop_map(Op::Request),
        2 => Just(Op::Continue),
        6 => select(vec![1, 100, 100, 400, 400, 1000, 1000, 2500, 8 * DAY_MS]).prop_map(Op::Wait),
        1 => select(vec![150, 1100]).prop_map(Op::Stall),
        1 => Just(Op::Reopen),
    ];
    prop_oneof![6 => single.boxed().prop_map(|op| vec![op]), 1 => administration().boxed()].boxed()
}

fn setup() -> impl Strategy<Value = Vec<Op>> {
    (declaration(A), declaration(B), declaration(DEAD), any::<bool>()).prop_map(|(a, b, dead, is_shared)| {
        [a, b, dead, Op::Bind(A)].into_iter().chain(is_shared.then_some(Op::Bind(B))).collect()
    })
}

fn scenario_of(ops: BoxedStrategy<Vec<Op>>, length_max: usize) -> impl Strategy<Value = Vec<Op>> {
    (setup(), vec(ops, 1..length_max)).prop_map(|(setup, ops)| [setup, ops.concat()].concat())
}

pub fn any_scenario() -> impl Strategy<Value = Vec<Op>> {
    scenario_of(ops(), 70)
}

/// Returns scenarios in which requests meet held messages, whose destinations come and go.
pub fn changing_destinations() -> impl Strategy<Value = Vec<Op>> {
    let hold = job().prop_map(|job| Op::Publish(Job { queue: HOLDING, delay_ms: job.delay_ms + 1000, ..job }));
    let request = request(&[Target::Id("m"), Target::Handle(0), Target::Tagged]);
    let request = request.prop_map(|it| {
        Op::Request(if it.queue == DEAD && it.verb != Verb::Move(A) { Request { queue: A, ..it } } else { it })
    });
    let binding = select(vec![Op::Bind(A), Op::Bind(B), Op::Unbind(A), Op::Unbind(B)]);
    let single = prop_oneof![2 => hold, 3 => request, 1 => binding];
    scenario_of(prop_oneof![6 => single.prop_map(|op| vec![op]), 1 => redeclaration(), 4 => ops()].boxed(), 30)
}

/// Returns scenarios in which jobs with the same ID fail, and then meet requests and new settings.
pub fn failing_jobs() -> impl Strategy<Value = Vec<Op>> {
    let run = (job(), finish()).prop_map(|(job, finish)| {
        vec![Op::Publish(Job { queue: A, id: "m", delay_ms: 0, ..job }), Op::Receive(A), finish]
    });
    let retry = (select(vec![A, DEAD]), select(vec![Target::Id("m"), Target::Handle(0), Target::Tagged]));
    let retry = retry.prop_map(|(queue, target)| {
        Op::Request(Request { queue, verb: Verb::Retry, target, revoke: false, is_restricted: false })
    });
    let wait = select(vec![800, 8 * DAY_MS]).prop_map(Op::Wait);
    let single = prop_oneof![3 => retry, 1 => declaration(A), 1 => wait];
    scenario_of(prop_oneof![3 => run, 2 => single.prop_map(|op| vec![op]), 5 => ops()].boxed(), 30)
}

/// Returns scenarios in which heavy jobs split a bulk operation, and messages change their state between its batches.
pub fn interleaved_batches() -> impl Strategy<Value = Vec<Op>> {
    let one = |op| vec![op];
    let tagged = job().prop_map(|job| Op::Publish(Job { is_tagged: true, dedupe: None, ..job }));
    let before = prop_oneof![tagged.prop_map(one), Just(vec![Op::Receive(A)]), finish().prop_map(one), ops()];
    let heavy = (select(vec![A, A, A, HOLDING]), select(vec![0, 0, 2000]), weighted(0.3));
    let heavy = heavy.prop_map(|(queue, delay_ms, is_tagged)| {
        let delay_ms = delay_ms + u64::from(queue == HOLDING) * 500;
        vec![Op::Publish(Job { queue, delay_ms, is_tagged, is_heavy: true, ..Job::default() })]
    });
    let before = (vec(before.boxed(), 1..12), vec(heavy, 1..3), 0..12_usize).prop_map(|(mut ops, heavy, at)| {
        let at = ops.len().saturating_sub(at / 3);
        ops.splice(at..at, heavy);
        ops.concat()
    });
    let start = request(&[Target::Tagged]).prop_map(|it| match it.verb {
        Verb::Retry | Verb::Move(_) => it,
        _ => Request { queue: A, ..it },
    });
    let between = prop_oneof![1 => Just(vec![Op::Continue]), 2 => finish().prop_map(one), 2 => ops()];
    (setup(), before, start, vec(between.boxed(), 1..14)).prop_map(|(setup, before, start, between)| {
        let mut ops = [setup, before, vec![Op::Request(start)], between.concat()].concat();
        // A heavy job defers the routing of the next ones, which no query shows until a tick has stored them.
        ops.retain(|op| !matches!(op, Op::Stall(_)));
        ops
    })
}

/// Returns scenarios that export a queue whose jobs wait, run, or are held for it, and often share an ID.
pub fn exports() -> impl Strategy<Value = Vec<Op>> {
    let action = select(vec![None, Some(ConflictAction::Replace), Some(ConflictAction::Keep)]);
    let rival = (job(), action).prop_map(|(job, action)| Op::Publish(Job { id: "m", action, dedupe: None, ..job }));
    let ops = prop_oneof![2 => rival.prop_map(|op| vec![op]), 1 => Just(vec![Op::Receive(A)]), 5 => ops()];
    (scenario_of(ops.boxed(), 20), sometimes(&[1000])).prop_map(|(ops, message_ttl_ms)| {
        let simplify = |op| match op {
            // A message keeps the queue's TTL from the time of its arrival, whereas an import gets the current one.
            Op::Declare(queue, it) => Some(Op::Declare(queue, Box::new(QueueSettings { message_ttl_ms, ..*it }))),
            Op::Policy(rules) => Some(Op::Policy(rules.map(|it| Rules { message_ttl_ms: 0, ..it }))),
            // The order of groups is restored by the client that writes the export.
            Op::Publish(job) => Some(Op::Publish(Job { group: "", ..job })),
            Op::Subscribe(_) | Op::Schedule(_) => None,
            op => Some(op),
        };
        // The wait lets a new binding receive the messages that were unroutable.
        ops.into_iter().filter_map(simplify).chain([Op::Wait(250), Op::Transfer(A)]).collect()
    })
}
