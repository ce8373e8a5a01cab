//! A state machine with one queue and a simulated timer service. All times are milliseconds since the queue's creation.

use dwell_machine::*;

pub const QUEUE: &str = "jobs";
pub const HOUR_MS: u64 = 3_600_000;
pub const RECALL: Mutation = Mutation::Recall(Recall {});
pub const EXPIRE: Mutation = Mutation::ExpireNow(ExpireNow {});
pub const RETRY: Mutation = Mutation::Retry(Retry {});

/// A delivery, as a worker sees it.
#[derive(Debug, Clone)]
pub struct Run {
    pub at_ms: u64,
    pub body: String,
    pub lease: Lease,
    pub attempt: u32,
}

pub struct Node {
    pub machine: Machine,
    pub store: MemoryStore,
    /// All deliveries, in order.
    pub runs: Vec<Run>,
    /// All effects other than deliveries.
    pub effects: Vec<Effect>,
    /// The number of log entries that the timer service has proposed.
    pub ticks: usize,
    /// The time by which the timer service misses each deadline.
    pub lateness_ms: u64,
    acks_at_once: bool,
}

impl Node {
    pub fn new(settings: QueueSettings) -> Node {
        let store = MemoryStore::default();
        let machine = Machine::open(&store).unwrap();
        let runs = Vec::new();
        let effects = Vec::new();
        let mut node = Node { machine, store, runs, effects, ticks: 0, lateness_ms: 0, acks_at_once: false };
        node.apply(Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), settings, ..Default::default() }));
        node
    }

    pub fn plain() -> Node {
        Node::new(QueueSettings::default())
    }

    pub fn apply(&mut self, command: Command) -> Reply {
        self.apply_at(self.machine.now_ms(), command)
    }

    /// Applies a command that must be refused.
    pub fn refusal(&mut self, command: Command) -> Refusal {
        let now_ms = self.machine.now_ms();
        match self.machine.apply(&mut self.store, now_ms, vec![command]).unwrap().replies.remove(0) {
            Reply::Refused(refusal) => refusal,
            reply => panic!("{reply:?}"),
        }
    }

    /// Applies a bulk command that needs only one batch, and checks that its dry run predicts the counts.
    pub fn bulk(&mut self, command: Command) -> BulkCounts {
        let now_ms = self.machine.now_ms();
        let predicted = match &command {
            Command::MutateMatching(it) => DryRun::default().count_mutation(&self.machine, &self.store, it, now_ms),
            Command::MoveMatching(it) => DryRun::default().count_move(&self.machine, &self.store, it, now_ms),
            _ => panic!("not a bulk command"),
        };
        let [predicted, counts] = [predicted.unwrap(), self.apply(command)].map(|reply| match reply {
            Reply::MutatedMatching { counts, next: None, rescan: None } => BulkCounts { examined: 0, ..*counts },
            reply => panic!("{reply:?}"),
        });
        assert_eq!(predicted, counts);
        counts
    }

    fn apply_at(&mut self, at_ms: u64, command: Command) -> Reply {
        let mut applied = self.machine.apply(&mut self.store, at_ms, vec![command]).unwrap();
        let reply = applied.replies.remove(0);
        let first = self.runs.len();
        match &reply {
            Reply::Refused(refusal) => panic!("{refusal}"),
            Reply::Received { deliveries, .. } => deliveries.iter().for_each(|delivery| self.record(delivery)),
            _ => {}
        }
        for effect in applied.effects {
            match effect {
                Effect::Deliver { delivery, .. } => self.record(&delivery),
                other => self.effects.push(other),
            }
        }
        if self.acks_at_once && self.runs.len() > first {
            let leases = self.runs[first..].iter().map(|run| run.lease).collect();
            self.apply(Command::Ack(Ack { queue: QUEUE.into(), leases }));
        }
        reply
    }

    fn record(&mut self, &Delivery { queue, sequence, token, delivery_count, .. }: &Delivery) {
        let message = read_message(&self.store, queue, sequence).unwrap().unwrap();
        let at_ms = self.machine.now_ms();
        let body = String::from_utf8(message.content.body.to_vec()).unwrap();
        self.runs.push(Run { at_ms, body, lease: Lease { sequence, token }, attempt: delivery_count + 1 });
    }

    /// Advances the clock. Ticks happen only when the state machine asks for them, so a missing timer fails the test.
    pub fn run_until(&mut self, until_ms: u64) {
        while let Some(at_ms) = self.machine.next_wake_ms().map(|it| it + self.lateness_ms).filter(|it| *it <= until_ms)
        {
            self.ticks += 1;
            assert!(self.ticks < 1_000_000, "the timer service is spinning at {at_ms}");
            self.apply_at(at_ms, Command::Release(Release::default()));
        }
        self.machine.apply(&mut self.store, until_ms, Vec::new()).unwrap();
    }

    /// Discards the state in memory, as a restart does.
    pub fn reopen(&mut self) {
        self.machine = Machine::open(&self.store).unwrap();
    }

    pub fn view(&self) -> QueueView {
        self.machine.queue(QUEUE).unwrap()
    }

    pub fn rows(&self, table: Table) -> usize {
        self.store.rows().filter(|row| row.0 == table).count()
    }

    pub fn bodies(&self) -> Vec<&str> {
        self.runs.iter().map(|run| run.body.as_str()).collect()
    }

    pub fn starts(&self) -> Vec<(&str, u64)> {
        self.runs.iter().map(|run| (run.body.as_str(), run.at_ms)).collect()
    }

    pub fn times(&self) -> Vec<u64> {
        self.runs.iter().map(|run| run.at_ms).collect()
    }

    pub fn update(&mut self, field: &str, settings: QueueSettings) {
        self.apply(Command::UpdateQueue(UpdateQueue { queue: QUEUE.into(), settings, fields: vec![field.into()] }));
    }

    pub fn publish(&mut self, messages: impl Into<Vec<PublishMessage>>) -> Vec<PublishResult> {
        let reply = self.apply(Command::Publish(Publish { messages: messages.into(), producer: None }));
        let Reply::Published { results, .. } = reply else { panic!("{reply:?}") };
        results
    }

    /// Publishes a message that has a conflict action.
    pub fn upsert(&mut self, message: PublishMessage) -> ConflictResult {
        let results = self.publish([message]);
        let [PublishResult::Routed(copies)] = &results[..] else { panic!("{results:?}") };
        copies[0].conflict.unwrap()
    }

    /// Attaches a prefetching consumer.
    pub fn attach(&mut self, number: u64, credit: u32) {
        self.apply(Command::Attach(Attach { credit, ..consumer(number) }));
    }

    /// Attaches consumer 1 with support for on-demand mode.
    pub fn attach_on_demand(&mut self, holding: Vec<Lease>) -> Reply {
        self.apply(Command::Attach(Attach { supports_demand: true, holding, ..consumer(1) }))
    }

    /// Attaches consumer 1, and acknowledges every further delivery as soon as it arrives.
    pub fn start_worker(&mut self, credit: u32) {
        self.acks_at_once = true;
        self.attach(1, credit);
    }

    /// Breaks a consumer's stream, and waits for its session to time out.
    pub fn crash(&mut self, number: u64) {
        self.apply(Command::Detach(Detach { consumer: number, attachment: number, ..Detach::default() }));
        self.run_until(self.machine.now_ms() + consumer(number).session_timeout_ms);
    }

    pub fn demand(&mut self, count: u32) {
        self.apply(Command::Demand(Demand { consumer: 1, attachment: 1, count }));
    }

    pub fn receive(&mut self, messages_max: u32) {
        self.apply(Command::Receive(Receive {
            queue: QUEUE.into(),
            messages_max,
            lease_timeout_ms: HOUR_MS,
            bytes_max: 0,
        }));
    }

    /// Acknowledges the delivery with the given index in `runs`.
    pub fn ack(&mut self, run: usize) -> Reply {
        self.apply(Command::Ack(Ack { queue: QUEUE.into(), leases: vec![self.runs[run].lease] }))
    }

    pub fn nack(&mut self, run: usize, options: Nack) {
        self.apply(Command::Nack(Nack { queue: QUEUE.into(), leases: vec![self.runs[run].lease], ..options }));
    }

    pub fn fail(&mut self, run: usize, delay_ms: u64) {
        self.nack(run, Nack { delay_ms, ..Nack::default() });
    }

    pub fn reject(&mut self, run: usize) {
        self.nack(run, Nack { reject: true, ..Nack::default() });
    }

    pub fn snooze(&mut self, run: usize, delay_ms: u64) {
        self.nack(run, Nack { delay_ms, skip_attempt_count: true, ..Nack::default() });
    }

    pub fn mutate(&mut self, id: &str, mutation: Mutation, revoke: bool) -> Vec<MutationOutcome> {
        self.mutate_in(QUEUE, id, mutation, revoke)
    }

    pub fn mutate_in(&mut self, queue: &str, id: &str, mutation: Mutation, revoke: bool) -> Vec<MutationOutcome> {
        let queue = queue.into();
        let message_id = id.into();
        let mutation = Some(mutation);
        let reply =
            self.apply(Command::MutateById(MutateById { queue, message_id, mutation, revoke, ..Default::default() }));
        let Reply::Mutated { outcomes, .. } = reply else { panic!("{reply:?}") };
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }

    pub fn recall(&mut self, id: &str) -> Vec<MutationOutcome> {
        self.mutate(id, RECALL, false)
    }

    /// Deletes the queue, and checks that none of its rows or timers remain an hour later.
    pub fn assert_deletes_cleanly(&mut self) {
        self.apply(Command::DeleteQueue(DeleteQueue { queue: QUEUE.into(), ..Default::default() }));
        self.run_until(self.machine.now_ms() + HOUR_MS);
        assert_eq!(self.store.rows().map(|row| row.0).collect::<Vec<_>>(), [Table::Meta]);
    }
}

fn consumer(number: u64) -> Attach {
    Attach {
        queue: QUEUE.into(),
        consumer_id: number.to_string(),
        credit: 100,
        attachment: number,
        session_timeout_ms: 10_000,
        ..Attach::default()
    }
}

/// Returns a message without an ID.
pub fn job(body: &str) -> PublishMessage {
    let content = Content { body: body.to_owned().into(), ..Content::default() };
    PublishMessage { routing_key: QUEUE.into(), content, ..PublishMessage::default() }
}

/// Returns a message whose body is its ID.
pub fn named(id: &str) -> PublishMessage {
    let mut message = job(id);
    message.content.message_id = id.into();
    message
}

/// Returns a message whose body is its ID, in the group that the ID's first letter names.
pub fn member(id: &str) -> PublishMessage {
    PublishMessage { group: id[..1].into(), ..named(id) }
}

/// Returns a message with the ID `key` and a conflict action.
pub fn keyed(action: ConflictAction, body: &str, delay_ms: u64) -> PublishMessage {
    let on_conflict = Some(OnConflict { action: action.into(), max_wait_ms: 0 });
    let mut message = PublishMessage { delay_ms, on_conflict, ..job(body) };
    message.content.message_id = "key".into();
    message
}

pub fn replacing(body: &str, delay_ms: u64) -> PublishMessage {
    keyed(ConflictAction::Replace, body, delay_ms)
}

pub fn postpone(delay_ms: u64) -> Mutation {
    Mutation::Reschedule(Reschedule { delay_ms, due_at_ms: 0 })
}

pub fn rate(count: u32, interval_ms: u64) -> QueueSettings {
    QueueSettings { rate_limit: Some(RateLimit { count, interval_ms, burst: 1 }), ..QueueSettings::default() }
}

/// Returns the first batch of a bulk mutation of a whole queue.
pub fn all_of(queue: &str, mutation: Mutation) -> MutateMatching {
    MutateMatching { queue: queue.into(), mutation: Some(mutation), ..Default::default() }
}

pub fn retry_all(queue: &str) -> Command {
    Command::MutateMatching(all_of(queue, RETRY))
}

pub fn move_all(queue: &str, to: &str) -> Command {
    Command::MoveMatching(MoveMatching { queue: queue.into(), to: to.into(), ..Default::default() })
}

pub fn declare(queue: &str, settings: QueueSettings) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
}

pub fn dead_letters_to(queue: &str) -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some(queue.into()) });
    QueueSettings { dead_letter, ..Default::default() }
}
