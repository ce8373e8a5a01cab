//! Runs a scenario with workers that know which handlers really run, and which job crashes them.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::*;

use super::broker::Broker;
use super::scenario::{EXCHANGE, Job, Kind, Op, QUEUE, Scenario, Verdict};
use super::trace::Trace;

const STEPS_MAX: usize = 10_000;

struct Worker {
    kind: Kind,
    handlers: usize,
    /// The unfinished jobs. The first `handlers` of them are running. Losing a lease does not stop a job.
    jobs: Vec<(usize, Lease)>,
    process: Process,
}

/// The state that a crash resets.
#[derive(Default)]
struct Process {
    has_connected: bool,
    consumer: Option<u64>,
    /// The outstanding requests in on-demand mode.
    demand: Option<usize>,
    /// Whether a receive request has found nothing and has not been woken.
    is_blocked: bool,
    /// The last status that a partition has reported to the coordinator.
    pull: Option<PullStatus>,
}

impl Worker {
    fn credit(&self) -> usize {
        self.handlers + usize::from(self.kind != Kind::OnDemand)
    }

    /// Returns the `Take` that a coordinator would send, given only what the partition has reported.
    fn next_take(&self, attachment: u64) -> Option<Take> {
        let consumer = self.process.consumer?;
        let status = self.process.pull.filter(|status| !status.is_isolated)?;
        let room = self.credit().saturating_sub(status.held as usize).min(self.process.demand.unwrap_or(usize::MAX));
        let is_idle = status.has_suspect && status.held == 0;
        let count = if is_idle { 1 } else { room as u32 };
        (room > 0 && (is_idle || status.has_ready)).then_some(Take { consumer, attachment, count, is_idle })
    }

    fn leases(&self) -> impl Iterator<Item = Lease> {
        self.jobs.iter().map(|job| job.1)
    }
}

struct Simulation {
    broker: Broker,
    workers: Vec<Worker>,
    /// The token of each leased message.
    tokens: BTreeMap<u64, u64>,
    /// The leases of workers that another job has crashed.
    victims: BTreeSet<Lease>,
    is_partition: bool,
}

pub fn run(scenario: &Scenario) -> Trace {
    let worker = |&(kind, handlers)| Worker { kind, handlers, jobs: Vec::new(), process: Process::default() };
    let broker = Broker::new(&scenario.settings, scenario.partition);
    let workers = scenario.workers.iter().map(worker).collect();
    let is_partition = scenario.partition.is_some();
    let mut simulation =
        Simulation { broker, workers, tokens: BTreeMap::new(), victims: BTreeSet::new(), is_partition };
    // The final wait shows the consequences of the last operations.
    for op in [Op::Connect(0)].iter().chain(&scenario.ops).chain(&[Op::Wait(4000)]) {
        simulation.perform(op);
        (0..scenario.workers.len()).for_each(|worker| simulation.ask_for_work(worker));
    }
    simulation.broker.finish()
}

impl Simulation {
    fn perform(&mut self, op: &Op) {
        let count = self.workers.len();
        match *op {
            Op::Publish(job, times) => (0..times).for_each(|_| self.publish(job)),
            Op::Finish(handler, verdict) => self.finish(handler, verdict),
            Op::Wait(duration_ms) => self.wait_until(self.broker.now_ms + duration_ms),
            Op::Stall(duration_ms) => self.broker.now_ms += duration_ms,
            Op::Connect(worker) => self.connect(worker % count),
            Op::Disconnect(worker) => self.disconnect(worker % count),
            Op::Crash(worker) => self.crash(worker % count),
            Op::Reopen => self.broker.reopen(),
            Op::OpenAt(hour) => {
                let command = self.broker.calendar.open_at(hour);
                self.send(0, command);
            }
            Op::UpdateTimeZones => {
                if let Some(command) = self.broker.calendar.update_time_zones() {
                    self.send(0, command);
                }
            }
            Op::Send(ref command) => self.send(0, (**command).clone()),
            Op::Measure(lead_time_ms) => {
                self.wait_until(self.broker.now_ms);
                self.broker.last().measurement = self.broker.measure(lead_time_ms);
            }
            Op::Failover => {
                self.broker.reopen();
                self.workers.iter_mut().for_each(|it| (it.process.consumer, it.process.is_blocked) = (None, false));
                self.send(0, Command::DetachAll(DetachAll {}));
                (0..count).for_each(|worker| self.connect(worker));
            }
        }
    }

    /// Ticks only when the state machine asks for it, so that a missing timer breaks a promise.
    fn wait_until(&mut self, until_ms: u64) {
        while let Some(wake_ms) = self.broker.machine.next_wake_ms().filter(|it| *it <= until_ms) {
            assert!(self.broker.trace.steps.len() < STEPS_MAX, "the timer service is spinning at {wake_ms}");
            self.broker.now_ms = self.broker.now_ms.max(wake_ms);
            self.send(0, Command::Release(Release::default()));
        }
        self.broker.now_ms = until_ms;
        // Extending no leases records a step without triggering any work.
        self.send(0, Command::Extend(Extend { queue: QUEUE.into(), ..Extend::default() }));
    }

    fn publish(&mut self, job: Job) {
        let number = self.broker.trace.jobs.len();
        let Job { priority, delay_ms, ttl_ms, max_wait_ms, .. } = job;
        self.broker.trace.jobs.push(job);
        let body = (number as u64).to_be_bytes().to_vec().into();
        let message = PublishMessage {
            exchange: if job.via_exchange { EXCHANGE } else { "" }.into(),
            routing_key: QUEUE.into(),
            content: Content { body, message_id: job.id.into(), ..Content::default() },
            group: job.group.into(),
            expires_at_ms: if job.expires_in_ms == 0 { 0 } else { self.broker.now_ms + job.expires_in_ms },
            on_conflict: job.action.map(|action| OnConflict { action: action.into(), max_wait_ms }),
            priority,
            delay_ms,
            ttl_ms,
            ..PublishMessage::default()
        };
        self.send(0, Command::Publish(Publish { messages: vec![message], producer: None }));
        let step = self.broker.last();
        let Reply::Published { results, .. } = &step.reply else { panic!("{:?}", step.reply) };
        step.published =
            matches!(results[0], PublishResult::Stored { .. } | PublishResult::Routed(_)).then_some(number);
    }

    fn finish(&mut self, handler: usize, verdict: Verdict) {
        let slots =
            |(worker, it): (usize, &Worker)| (0..it.jobs.len().min(it.handlers)).map(move |slot| (worker, slot));
        let Some((worker, slot)) = self.workers.iter().enumerate().flat_map(slots).cycle().nth(handler) else { return };
        let (job, lease) = self.workers[worker].jobs[slot];
        if self.broker.trace.jobs[job].is_poison {
            self.connect(worker);
            // The broker cannot know that a job is to blame for a crash after its lease has ended.
            if self.is_valid(&lease) {
                self.victims.extend(self.workers[worker].leases().filter(|other| *other != lease));
            }
            return self.crash(worker);
        }
        self.workers[worker].jobs.remove(slot);
        let nack = Nack { queue: QUEUE.into(), leases: vec![lease], ..Nack::default() };
        let command = match verdict {
            Verdict::Ack => Command::Ack(Ack { queue: nack.queue, leases: nack.leases }),
            Verdict::Fail(delay_ms) => Command::Nack(Nack { delay_ms, ..nack }),
            Verdict::Snooze(delay_ms) => Command::Nack(Nack { delay_ms, skip_attempt_count: true, ..nack }),
            Verdict::Reject => Command::Nack(Nack { reject: true, ..nack }),
        };
        self.send(worker, command);
    }

    fn connect(&mut self, worker: usize) {
        let it = &mut self.workers[worker];
        let attach = Attach {
            queue: QUEUE.into(),
            consumer_id: worker.to_string(),
            attachment: worker as u64,
            credit: if self.is_partition { 0 } else { it.credit() as u32 },
            is_pulled: self.is_partition,
            session_timeout_ms: 2000,
            holding: it.leases().collect(),
            is_new_client: !std::mem::replace(&mut it.process.has_connected, true),
            supports_demand: it.kind == Kind::OnDemand,
            ..Attach::default()
        };
        if it.kind != Kind::Receive && it.process.consumer.is_none() {
            self.send(worker, Command::Attach(attach));
        }
    }

    fn disconnect(&mut self, worker: usize) {
        let it = &mut self.workers[worker];
        let attachment = worker as u64;
        let Some(consumer) = it.process.consumer.take() else { return };
        let detach = Detach { consumer, attachment, ..Detach::default() };
        let leases = it.leases().collect::<Vec<_>>();
        if it.kind != Kind::Amqp {
            let started = it.leases().take(it.handlers).map(|lease| lease.token).max().or(Some(0));
            let started = started.filter(|_| !self.is_partition);
            return self.send(worker, Command::Detach(Detach { started, ..detach }));
        }
        self.send(worker, Command::SetCredit(SetCredit { consumer, attachment, credit: 0, cancel: true }));
        if let abandoned @ 1.. = leases.len() as u32 {
            let nack = Nack { queue: QUEUE.into(), leases, abandoned, immediate: true, ..Nack::default() };
            self.send(worker, Command::Nack(nack));
        }
        self.send(worker, Command::Detach(Detach { close: true, in_order: true, ..detach }));
    }

    fn crash(&mut self, worker: usize) {
        self.disconnect(worker);
        (self.workers[worker].jobs, self.workers[worker].process) = Default::default();
        self.observe_workers();
    }

    fn ask_for_work(&mut self, worker: usize) {
        let it = &mut self.workers[worker];
        if it.kind == Kind::Receive && it.process.has_connected && it.jobs.is_empty() && !it.process.is_blocked {
            let receive = Receive { queue: QUEUE.into(), messages_max: it.handlers as u32, ..Receive::default() };
            self.send(worker, Command::Receive(receive));
        } else if let (Some(consumer), Some(demand)) = (it.process.consumer, &mut it.process.demand)
            && let count @ 1.. = it.handlers.saturating_sub(it.jobs.len() + *demand)
        {
            *demand += count;
            if !self.is_partition {
                self.send(worker, Command::Demand(Demand { consumer, attachment: worker as u64, count: count as u32 }));
            }
        }

        while let Some(take) = self.workers[worker].next_take(worker as u64) {
            assert!(self.broker.trace.steps.len() < STEPS_MAX, "the coordinator is spinning on {take:?}");
            self.send(worker, Command::Take(take));
        }
    }

    /// Applies a command, and passes the reply to `sender` and the effects to the workers that they name.
    fn send(&mut self, sender: usize, command: Command) {
        let effects = self.broker.record(command);
        let process = &mut self.workers[sender].process;
        match self.broker.last().reply.clone() {
            Reply::Attached { consumer, on_demand, .. } => {
                process.consumer = Some(consumer);
                process.demand = on_demand.then_some(0);
            }
            Reply::Received { deliveries, .. } => {
                process.is_blocked = deliveries.is_empty();
                deliveries.iter().for_each(|delivery| self.deliver(sender, delivery));
            }
            Reply::Refused(Refusal::SingleActiveConsumer { .. }) => process.has_connected = false,
            // A failed message is retried only if it fits, and a delay queue refuses a reschedule.
            Reply::Refused(Refusal::NoRoomToRetry { .. } | Refusal::InDelayQueue { .. }) => {}
            Reply::Refused(refusal) => panic!("{refusal}"),
            _ => {}
        }
        for effect in effects {
            match effect {
                Effect::Deliver { attachment, delivery, .. } => self.deliver(attachment as usize, &delivery),
                Effect::FlowChanged { attachment, on_demand, .. } => {
                    self.workers[attachment as usize].process.demand = on_demand.then_some(0);
                }
                Effect::Wake { queue } if queue == self.broker.last().view.id => {
                    self.workers.iter_mut().for_each(|it| it.process.is_blocked = false);
                    self.workers.iter_mut().flat_map(|it| &mut it.process.pull).for_each(|it| it.has_ready = true);
                }
                Effect::Pulled { attachment, status } => self.workers[attachment as usize].process.pull = Some(status),
                _ => {}
            }
        }
        self.observe_workers();
    }

    fn deliver(&mut self, worker: usize, &Delivery { sequence, token, .. }: &Delivery) {
        let step = self.broker.last();
        let it = &mut self.workers[worker];
        let lease = Lease { sequence, token };
        let message = *step.find(sequence).expect("a delivered message should exist");
        // A restarted worker can be sent its old leases again.
        if self.tokens.insert(sequence, token) != Some(token) {
            step.starts.push(message);
        }
        self.victims.remove(&lease);
        it.jobs.push((message.job, lease));
        it.process.demand = it.process.demand.map(|it| it.checked_sub(1).expect("a delivery should be requested"));
    }

    fn is_valid(&self, lease: &Lease) -> bool {
        self.tokens.get(&lease.sequence) == Some(&lease.token)
    }

    fn observe_workers(&mut self) {
        self.tokens.retain(|sequence, _| self.broker.last().leased().any(|it| it.sequence == *sequence));
        let valid = |lease: Lease| self.is_valid(&lease).then_some(lease.sequence);
        let victims = self.victims.iter().copied().filter_map(valid).collect();
        let mut free = Vec::new();
        for it in &self.workers {
            let held: Vec<u64> = it.leases().filter_map(valid).collect();
            assert!(held.len() <= it.credit(), "a worker holds more than its credit");
            let has_room = it.process.consumer.is_some() && held.len() < it.credit() && it.process.demand != Some(0);
            // A `Take` that is about to be sent has its chance in the next step.
            let has_room = has_room && it.next_take(0).is_none();
            free.extend((has_room || it.process.is_blocked).then_some(held));
        }
        let running = self.workers.iter().flat_map(|it| &it.jobs).map(|job| job.0).collect();
        let step = self.broker.last();
        step.running = running;
        step.free_workers = free;
        step.victims = victims;
    }
}
