//! Turns the operations of a scenario into commands.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::Bytes;
use dwell_machine::limits::MUTATE_BYTES_MAX;
use dwell_machine::*;

use super::broker::{Broker, Handler};
use super::requests::{self, BulkOperation, TAG};
use super::scenario::{A, B, DEAD, Dedupe, EXCHANGE, HOLDING, Job, Name, Op, Rules, ScheduleChange, Target, Verdict};
use super::trace::{Event, Receipt, Submitted, Trace};
use super::transfer;

const STEPS_MAX: usize = 10_000;
const NAME: &str = "the only one";

static HEAVY_BODY: LazyLock<Bytes> = LazyLock::new(|| vec![0; MUTATE_BYTES_MAX as usize].into());

struct Simulation {
    broker: Broker,
    bulk: Option<BulkOperation>,
    subscribed: BTreeSet<Name>,
}

/// Runs a scenario, and then acknowledges everything that can be delivered.
pub fn run(ops: &[Op]) -> Trace {
    let mut simulation = Simulation { broker: Broker::new(), bulk: None, subscribed: BTreeSet::new() };
    ops.iter().for_each(|op| simulation.perform(op));
    simulation.complete_bulk();
    simulation.wait(10_000);
    loop {
        for queue in [A, B, DEAD] {
            simulation.receive(queue, 100);
        }
        if simulation.broker.handlers.is_empty() {
            return simulation.broker.trace;
        }
        while !simulation.broker.handlers.is_empty() {
            simulation.finish(0, Verdict::Ack);
        }
    }
}

/// Returns the due times of a schedule that is declared at `now_ms`.
pub fn due_times(now_ms: u64, interval_ms: u64) -> [u64; 3] {
    [1, 2, 3].map(|count| now_ms + count * interval_ms)
}

impl Simulation {
    fn perform(&mut self, op: &Op) {
        match *op {
            Op::Publish(job) => self.publish(job),
            Op::Receive(queue) => self.receive(queue, 1),
            Op::Finish(handler, verdict) => self.finish(handler, verdict),
            Op::Request(request) if request.target == Target::Tagged => {
                self.complete_bulk();
                self.bulk = BulkOperation::start(&mut self.broker, request).advance(&mut self.broker);
            }
            Op::Request(request) => requests::send(&mut self.broker, request),
            Op::Continue => self.bulk = self.bulk.take().and_then(|bulk| bulk.advance(&mut self.broker)),
            Op::Wait(duration_ms) => self.wait(duration_ms),
            Op::Stall(duration_ms) => {
                self.broker.is_stalled = true;
                self.broker.now_ms += duration_ms;
            }
            Op::Reopen => self.broker.machine = Machine::open(&self.broker.store).unwrap(),
            Op::Transfer(queue) => {
                if let Some(event) = transfer::compare(&self.broker, queue) {
                    self.broker.record(event);
                }
            }
            Op::Subscribe(queue) if self.subscribed.contains(queue) => {}
            _ => self.administer(op),
        }
    }

    fn complete_bulk(&mut self) {
        while self.bulk.is_some() {
            assert!(self.broker.trace.steps.len() < STEPS_MAX, "the bulk operation does not end");
            self.perform(&Op::Continue);
        }
    }

    /// Ticks only when the state machine asks for it, so that a missing timer breaks a promise.
    fn wait(&mut self, duration_ms: u64) {
        let broker = &mut self.broker;
        let until_ms = broker.now_ms + duration_ms;
        broker.is_stalled = false;
        while let Some(wake_ms) = broker.machine.next_wake_ms().filter(|it| *it <= until_ms) {
            assert!(broker.trace.steps.len() < STEPS_MAX, "the timer service is spinning at {wake_ms}");
            broker.now_ms = broker.now_ms.max(wake_ms);
            broker.record(Event::Other("tick".into()));
        }
        broker.now_ms = broker.now_ms.max(until_ms);
        broker.record(Event::Other("wait".into()));
    }

    fn publish(&mut self, job: Job) {
        let broker = &mut self.broker;
        let number = broker.trace.jobs.len();
        broker.trace.jobs.push(Submitted { job, at_ms: broker.now_ms, is_firing: false });
        let content = Content {
            body: if job.is_heavy { HEAVY_BODY.clone() } else { Bytes::new() },
            headers: job.is_tagged.then(|| (TAG.0.into(), TAG.1.into())).into_iter().collect(),
            message_id: job.id.into(),
            correlation_id: number.to_string(),
            ..Content::default()
        };
        let message = PublishMessage {
            exchange: if job.queue == HOLDING { EXCHANGE } else { "" }.into(),
            routing_key: job.queue.into(),
            content,
            group: job.group.into(),
            delay_ms: job.delay_ms,
            ttl_ms: job.ttl_ms,
            expires_at_ms: if job.expires_in_ms == 0 { 0 } else { broker.now_ms + job.expires_in_ms },
            on_conflict: job.action.map(|action| OnConflict { action: action.into(), max_wait_ms: 0 }),
            dedupe_id: job.dedupe.map(|mode| format!("{mode:?}")).unwrap_or_default(),
            unique: job.dedupe == Some(Dedupe::Unique),
            ..PublishMessage::default()
        };
        let reply = broker.apply(Command::Publish(Publish { messages: vec![message], producer: None }));
        let Reply::Published { results, .. } = reply else { return self.record_refusal(&reply) };
        let is_kept = |copy: &RoutedCopy| copy.conflict.is_some_and(|it| it.outcome() == ConflictOutcome::Kept);
        let receipt = match &results[0] {
            PublishResult::Routed(copies) if copies[0].first.is_some() => Receipt::Duplicate,
            PublishResult::Routed(copies) if is_kept(&copies[0]) => Receipt::Kept,
            PublishResult::Routed(_) | PublishResult::Stored { .. } => Receipt::Stored,
            PublishResult::Rejected { .. } => Receipt::Rejected,
            PublishResult::Unroutable => panic!("{job:?} is unroutable"),
        };
        broker.record(Event::Published(number, receipt));
    }

    fn receive(&mut self, queue: Name, messages_max: u32) {
        self.broker.apply(Command::Receive(Receive { queue: queue.into(), messages_max, ..Receive::default() }));
        self.broker.record(Event::Other(format!("receive from {queue}")));
    }

    fn finish(&mut self, handler: usize, verdict: Verdict) {
        let broker = &mut self.broker;
        let Some(index) = handler.checked_rem(broker.handlers.len()) else { return };
        let Handler { queue, copy, lease } = broker.handlers.remove(index);
        let nack = Nack { queue: queue.into(), leases: vec![lease], ..Nack::default() };
        let reply = broker.apply(match verdict {
            Verdict::Ack => Command::Ack(Ack { queue: nack.queue, leases: nack.leases }),
            Verdict::Fail(delay_ms) => Command::Nack(Nack { delay_ms, ..nack }),
            Verdict::Snooze(delay_ms) => Command::Nack(Nack { delay_ms, skip_attempt_count: true, ..nack }),
            Verdict::Reject => Command::Nack(Nack { reject: true, ..nack }),
            Verdict::GiveUp => Command::Nack(Nack { may_be_running: true, ..nack }),
        });
        broker.stuck.extend((verdict == Verdict::GiveUp).then_some(copy));
        broker.record(match reply {
            Reply::Settled { lost } if lost.is_empty() => Event::Settled(lease.sequence, verdict),
            _ => Event::Other(format!("{verdict:?} after the loss of {lease:?}")),
        });
    }

    /// Sends the command of an operation that changes a declaration or attaches a consumer.
    fn administer(&mut self, op: &Op) {
        let reply = self.broker.apply(self.command(op));
        if matches!(reply, Reply::Refused(_)) {
            return self.record_refusal(&reply);
        }
        let declared = &mut self.broker.declared;
        let mut event = Event::Other(format!("{op:?}"));
        match *op {
            Op::Subscribe(queue) => _ = self.subscribed.insert(queue),
            Op::Declare(queue, ref settings) => _ = declared.queues.insert(queue, (**settings).clone()),
            Op::Delete { queue, if_empty } => {
                declared.queues.remove(queue);
                declared.bound.remove(queue);
                self.subscribed.remove(queue);
                event = Event::Deleted { queue, if_empty };
            }
            Op::Bind(queue) => _ = declared.bound.insert(queue),
            Op::Unbind(queue) => _ = declared.bound.remove(queue),
            Op::Policy(rules) => declared.policy = rules,
            Op::Schedule(change) => event = Event::Scheduled(change),
            _ => unreachable!("{op:?}"),
        }
        self.broker.record(event);
    }

    fn command(&self, op: &Op) -> Command {
        let number = self.broker.trace.steps.len();
        let binding =
            |queue: Name| Binding { exchange: EXCHANGE.into(), destination: queue.into(), ..Default::default() };
        match *op {
            Op::Subscribe(queue) => Command::Attach(Attach {
                queue: queue.into(),
                consumer_id: number.to_string(),
                attachment: number as u64,
                credit: 1,
                session_timeout_ms: 2000,
                ..Attach::default()
            }),
            Op::Declare(queue, ref settings) => Command::DeclareQueue(DeclareQueue {
                queue: queue.into(),
                settings: (**settings).clone(),
                version: number as u32,
                ..Default::default()
            }),
            Op::Delete { queue, if_empty } => {
                Command::DeleteQueue(DeleteQueue { queue: queue.into(), if_empty, ..Default::default() })
            }
            Op::Bind(queue) => Command::Bind(binding(queue)),
            Op::Unbind(queue) => Command::Unbind(Unbind { binding: binding(queue) }),
            Op::Policy(Some(rules)) => policy(rules),
            Op::Policy(None) => Command::DeletePolicy(DeletePolicy { policy: NAME.into(), operator: false }),
            Op::Schedule(change) => {
                let version = self.broker.machine.schedule(NAME, 0).map_or(0, |stored| stored.version + 1);
                schedule(change, version, self.broker.now_ms)
            }
            _ => unreachable!("{op:?}"),
        }
    }

    fn record_refusal(&mut self, reply: &Reply) {
        use Refusal::*;
        let Reply::Refused(
            refusal @ (QueueNotFound { .. }
            | QueueNotEmpty { .. }
            | QueueAwaitsHeld { .. }
            | ScheduleNotFound { .. }
            | PolicyNotFound { .. }),
        ) = reply
        else {
            panic!("{reply:?}");
        };
        self.broker.record(Event::Other(refusal.to_string()));
    }
}

fn policy(rules: Rules) -> Command {
    let settings = PolicySettings {
        message_ttl_ms: Some(rules.message_ttl_ms).filter(|it| *it > 0),
        messages_max: Some(rules.messages_max).filter(|it| *it > 0),
        dead_letter_exchange: rules.dead_letters.then(String::new),
        dead_letter_routing_key: rules.dead_letters.then(|| DEAD.into()),
        ..Default::default()
    };
    Command::SetPolicy(Box::new(Policy {
        name: NAME.into(),
        pattern: format!("^({A}|{B})$"),
        settings,
        ..Default::default()
    }))
}

fn schedule(change: ScheduleChange, version: u32, now_ms: u64) -> Command {
    let schedule = NAME.to_owned();
    let control = match change {
        ScheduleChange::Declare(interval_ms) => {
            let dates = Dates { at_ms: due_times(now_ms, interval_ms).into() };
            let definition = ScheduleDefinition {
                recurrence: Recurrence { pattern: Some(Pattern::Dates(dates)) },
                misfire_after_ms: 60_000,
                message: PublishMessage { routing_key: A.into(), ..Default::default() },
                ..Default::default()
            };
            let declare = DeclareSchedule { schedule, definition, version, ..Default::default() };
            return Command::DeclareSchedule(Box::new(declare));
        }
        ScheduleChange::Delete => return Command::DeleteSchedule(DeleteSchedule { schedule }),
        ScheduleChange::Pause => ScheduleControl::Pause,
        ScheduleChange::Resume => ScheduleControl::Resume,
    };
    Command::ControlSchedule(ControlSchedule { schedule, control: control.into() })
}
