//! A machine to try limits with, and commands for it.

use dwell_machine::*;

/// A machine whose members all understand what this version does.
pub struct Bench {
    pub store: MemoryStore,
    pub machine: Machine,
    pub at_ms: u64,
}

impl Bench {
    pub fn new() -> Bench {
        Bench::of_format(COMMAND_FORMAT)
    }

    pub fn of_format(format: u32) -> Bench {
        let store = MemoryStore::default();
        let mut bench = Bench { machine: Machine::open(&store).unwrap(), store, at_ms: 1 };
        bench.run(Command::Identify(Identify { format, ..Identify::default() }));
        bench
    }

    pub fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, self.at_ms, vec![command]).unwrap().replies.remove(0)
    }

    pub fn declare(&mut self, queue: &str, settings: QueueSettings) {
        self.run(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
    }

    pub fn exchange(&mut self, exchange: &str, kind: ExchangeKind) {
        let (exchange, kind, alternate) = (exchange.into(), kind.into(), String::new());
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

    /// An exchange, and queues that get all that comes to it.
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

    /// Release steps, as the timer service takes them, until nothing is due; the most messages that one of them has put into
    /// a queue.
    pub fn release_all(&mut self, queue: &str) -> u64 {
        let mut most = 0;
        loop {
            self.at_ms += 1;
            let command = match self.machine.next_wake_ms() {
                Some(wake_ms) if wake_ms <= self.at_ms => Command::Release(Release {}),
                _ if self.machine.has_schedules_in_line() => Command::FireSchedules(FireSchedules { turn: self.at_ms }),
                _ => return most,
            };
            let before = self.ready(queue);
            self.run(command);
            most = most.max(self.ready(queue).saturating_sub(before));
        }
    }

    /// So many schedules of a user, named after him, that fire into his queue.
    pub fn schedules(&mut self, user: &str, count: usize, pattern: &Pattern) {
        self.run(Command::PutUser(PutUser { user: user.into(), when: PutUserWhen::New.into(), ..Default::default() }));
        self.declare(user, QueueSettings::default());
        for number in 0..count {
            let declared = self.run(schedule(&format!("{user}-{number}"), published("", user), pattern).of_user(user));
            assert_eq!(declared, Reply::ScheduleDeclared { created: true });
        }
    }
}

pub fn schedule(name: &str, message: PublishMessage, pattern: &Pattern) -> Command {
    let recurrence = Recurrence { pattern: Some(pattern.clone()) };
    let definition = ScheduleDefinition { recurrence, message, misfire_after_ms: 60_000, ..Default::default() };
    let declare = DeclareSchedule { schedule: name.into(), definition, replace: true, rules: 1, ..Default::default() };
    Command::DeclareSchedule(Box::new(declare))
}

/// A consumer with all the credit, and the longest session, that one may have.
pub fn attach(queue: &str, number: u64) -> Command {
    Command::Attach(Attach {
        queue: queue.into(),
        consumer_id: number.to_string(),
        credit: limits::CREDIT_MAX,
        attachment: number,
        session_timeout_ms: limits::TIMEOUT_MS_MAX,
        rules: 1,
        ..Attach::default()
    })
}

pub fn once_at(at_ms: u64) -> Pattern {
    Pattern::Dates(Dates { at_ms: vec![at_ms] })
}

pub fn published(exchange: &str, routing_key: &str) -> PublishMessage {
    PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..PublishMessage::default() }
}
