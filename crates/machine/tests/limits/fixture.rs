//! A state machine fixture and command builders for the limit tests.

use dwell_machine::*;

/// A test state machine, together with its store and clock. It uses the current command format.
pub struct Fixture {
    pub store: MemoryStore,
    pub machine: Machine,
    pub at_ms: u64,
}

impl Fixture {
    pub fn new() -> Fixture {
        let store = MemoryStore::default();
        Fixture { machine: Machine::open(&store).unwrap(), store, at_ms: 1 }
    }

    pub fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, self.at_ms, vec![command]).unwrap().replies.remove(0)
    }

    pub fn declare(&mut self, queue: &str, settings: QueueSettings) {
        self.run(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
    }

    pub fn exchange(&mut self, exchange: &str, kind: ExchangeKind) {
        let exchange = exchange.into();
        let kind = kind.into();
        let alternate = String::new();
        self.run(Command::DeclareExchange(DeclareExchange { exchange, kind, alternate, ..Default::default() }));
    }

    pub fn bind(&mut self, exchange: &str, queue: &str, routing_key: &str) {
        let binding = Binding {
            exchange: exchange.into(),
            destination: queue.into(),
            routing_key: routing_key.into(),
            ..Binding::default()
        };
        assert_eq!(self.run(Command::Bind(binding)), Reply::Bound { created: true });
    }

    /// Declares a fanout exchange and binds `queues` new queues to it.
    pub fn fanout(&mut self, exchange: &str, queues: usize) {
        self.exchange(exchange, ExchangeKind::Fanout);
        for number in 0..queues {
            let queue = format!("{exchange}-{number}");
            self.declare(&queue, QueueSettings::default());
            self.bind(exchange, &queue, "");
        }
    }

    pub fn publish(&mut self, message: PublishMessage, count: usize) -> Reply {
        self.run(Command::Publish(Publish { messages: vec![message; count], producer: None }))
    }

    pub fn ready(&self, queue: &str) -> u64 {
        self.machine.queue(queue).unwrap().counts.ready
    }

    /// Processes timers and fires schedules until nothing is due, as the timer service does. Returns the largest number
    /// of messages that became ready in `queue` in a single log entry.
    pub fn release_all(&mut self, queue: &str) -> u64 {
        let mut most = 0;
        loop {
            self.at_ms += 1;
            let command = match self.machine.next_wake_ms() {
                Some(wake_ms) if wake_ms <= self.at_ms => Command::Release(Release::default()),
                _ if self.machine.has_schedules_pending() => Command::FireSchedules(FireSchedules { turn: self.at_ms }),
                _ => return most,
            };
            let before = self.ready(queue);
            self.run(command);
            most = most.max(self.ready(queue).saturating_sub(before));
        }
    }

    /// Creates a user and a queue, both named `user`. Then creates `count` schedules that belong to the user and
    /// publish to the queue.
    pub fn schedules(&mut self, user: &str, count: usize, pattern: &Pattern) {
        self.run(Command::PutUser(PutUser { user: user.into(), when: PutUserWhen::New.into(), ..Default::default() }));
        self.declare(user, QueueSettings::default());
        for number in 0..count {
            let declared =
                self.run(schedule(&format!("{user}-{number}"), published("", user), pattern).scoped_to_user(user));
            assert_eq!(declared, Reply::ScheduleDeclared { created: true });
        }
    }
}

pub fn schedule(name: &str, message: PublishMessage, pattern: &Pattern) -> Command {
    let recurrence = Recurrence { pattern: Some(pattern.clone()) };
    let definition = ScheduleDefinition { recurrence, message, misfire_after_ms: 60_000, ..Default::default() };
    let declare = DeclareSchedule { schedule: name.into(), definition, ..Default::default() };
    Command::DeclareSchedule(Box::new(declare))
}

/// Returns a command that attaches a consumer with the maximum credit and session timeout.
pub fn attach(queue: &str, number: u64) -> Command {
    Command::Attach(Attach {
        queue: queue.into(),
        consumer_id: number.to_string(),
        credit: limits::CREDIT_MAX,
        attachment: number,
        session_timeout_ms: limits::TIMEOUT_MS_MAX,

        ..Attach::default()
    })
}

pub fn once_at(at_ms: u64) -> Pattern {
    Pattern::Dates(Dates { at_ms: vec![at_ms] })
}

pub fn published(exchange: &str, routing_key: &str) -> PublishMessage {
    PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..PublishMessage::default() }
}
