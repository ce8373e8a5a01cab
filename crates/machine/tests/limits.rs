//! What bounds the machine's memory.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking, in its closures too")]

use dwell_machine::*;

#[test]
fn credit_that_was_lowered_below_what_is_held_does_not_make_room_for_more_leases() {
    const MAX: u32 = limits::LEASES_MAX as u32;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    run(Command::DeclareQueue(DeclareQueue {
        queue: "q".into(),
        settings: QueueSettings::default(),
        ..Default::default()
    }));
    let messages = vec![PublishMessage { routing_key: "q".into(), ..PublishMessage::default() }; 100];
    run(Command::Publish(Publish { messages, producer: None }));
    let attach = |consumer_id: &str, credit: u32, attachment: u64| {
        let (queue, consumer_id) = ("q".to_owned(), consumer_id.to_owned());
        Command::Attach(Attach {
            queue,
            consumer_id,
            credit,
            attachment,
            session_timeout_ms: 100,
            holding: vec![],
            rules: 0,
            ..Default::default()
        })
    };
    run(attach("ann", MAX, 1));
    run(Command::SetCredit(SetCredit { consumer: 1, attachment: 1, credit: 1 }));
    let refused = Reply::Refused(Refusal::TooManyLeases { limit: limits::LEASES_MAX });
    assert_eq!(run(attach("bob", MAX - 99, 2)), refused);
    assert!(matches!(run(attach("bob", MAX - 100, 2)), Reply::Attached { .. }));
}

#[test]
fn a_user_who_takes_all_leases_that_he_can_leaves_some_and_all_are_back_when_he_is_removed() {
    let mut bench = Bench::new();
    let declare = |queue: &str, user: &str| {
        Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..DeclareQueue::default() }).of_user(user)
    };
    let user = |user: &str, when: PutUserWhen| {
        Command::PutUser(PutUser { user: user.into(), when: when.into(), ..PutUser::default() })
    };
    for command in [user("root", PutUserWhen::First), user("eve", PutUserWhen::New), declare("mine", "eve")] {
        bench.run(command);
    }
    bench.run(declare("ours", "ann"));
    let attach = |queue: &str, number: u64| {
        Command::Attach(Attach {
            queue: queue.into(),
            consumer_id: number.to_string(),
            credit: limits::CREDIT_MAX,
            attachment: number,
            session_timeout_ms: limits::TIMEOUT_MS_MAX,
            ..Attach::default()
        })
    };
    let taken = (1..).take_while(|number| {
        let reply = bench.run(attach("mine", *number).of_user("eve"));
        assert!(!matches!(reply, Reply::Refused(Refusal::TooManyLeases { .. })));
        matches!(reply, Reply::Attached { .. })
    });
    let most = limits::LEASES_MAX / limits::CREDIT_MAX as usize / 2;
    assert_eq!(taken.count(), most);
    assert!(matches!(bench.run(attach("ours", 1).of_user("ann")), Reply::Attached { .. }));
    // Whoever works in her queue counts for her, since she let him.
    assert!(matches!(bench.run(attach("mine", 0).of_user("ann")), Reply::Refused(Refusal::ShareUsedUp { .. })));

    let removed = bench.run(Command::RemoveUser(RemoveUser { user: "eve".into() }));
    assert_eq!(removed, Reply::UserRemoved { queues: 1, exchanges: 0, schedules: 0 });
    bench.release_all("mine");
    assert_eq!(bench.machine.queue("mine").unwrap().consumers, 0, "although they had a day");
}

#[test]
fn full_queues_whose_dead_letters_go_around_end_an_entry_after_bounded_work() {
    // More than a message remembers of its deaths, so that none meets a queue that it knows.
    const QUEUES: usize = limits::DEATHS_MAX + 8;
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let mut run = |command: Command| machine.apply(&mut store, 1, vec![command]).unwrap().replies.remove(0);
    run(Command::Identify(Identify { format: COMMAND_FORMAT, ..Identify::default() }));
    let name = |queue: usize| format!("q{}", queue % QUEUES);
    let publish = |queue: usize| {
        let message = PublishMessage { routing_key: name(queue), ..PublishMessage::default() };
        Command::Publish(Publish { messages: vec![message], producer: None })
    };
    for queue in 0..QUEUES {
        let settings = QueueSettings {
            messages_max: 1,
            overflow: Overflow::DeadLetterHead.into(),
            dead_letter: Some(DeadLetter { exchange: String::new(), routing_key: Some(name(queue + 1)) }),
            ..QueueSettings::default()
        };
        run(Command::DeclareQueue(DeclareQueue { queue: name(queue), settings, ..Default::default() }));
    }
    for queue in 0..QUEUES {
        run(publish(queue));
    }
    run(publish(0));
    let ready: Vec<u64> = (0..QUEUES).map(|queue| machine.queue(&name(queue)).unwrap().counts.ready).collect();
    assert_eq!(ready.iter().sum::<u64>(), QUEUES as u64 + 1, "nothing is lost: {ready:?}");
    assert_eq!(ready.iter().max(), Some(&2), "one stands above its queue's limit: {ready:?}");
}

/// A machine whose members all understand what this version does.
struct Bench {
    store: MemoryStore,
    machine: Machine,
    at_ms: u64,
}

impl Bench {
    fn new() -> Bench {
        let store = MemoryStore::default();
        let mut bench = Bench { machine: Machine::open(&store).unwrap(), store, at_ms: 1 };
        bench.run(Command::Identify(Identify { format: COMMAND_FORMAT, ..Identify::default() }));
        bench
    }

    fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, self.at_ms, vec![command]).unwrap().replies.remove(0)
    }

    fn declare(&mut self, queue: &str, settings: QueueSettings) {
        self.run(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
    }

    fn exchange(&mut self, exchange: &str, kind: ExchangeKind) {
        let (exchange, kind, alternate) = (exchange.into(), kind.into(), String::new());
        self.run(Command::DeclareExchange(DeclareExchange { exchange, kind, alternate, ..Default::default() }));
    }

    fn bind(&mut self, exchange: &str, queue: &str, routing_key: &str) {
        let binding = Binding {
            exchange: exchange.into(),
            destination: queue.into(),
            routing_key: routing_key.into(),
            ..Binding::default()
        };
        assert_eq!(self.run(Command::Bind(binding)), Reply::Bound { created: true });
    }

    /// An exchange, and queues that get all that comes to it.
    fn fanout(&mut self, exchange: &str, queues: usize) {
        self.exchange(exchange, ExchangeKind::Fanout);
        for number in 0..queues {
            let queue = format!("{exchange}-{number}");
            self.declare(&queue, QueueSettings::default());
            self.bind(exchange, &queue, "");
        }
    }

    fn ready(&self, queue: &str) -> u64 {
        self.machine.queue(queue).unwrap().counts.ready
    }

    /// Release steps, as the timer service takes them, until nothing is due; the most messages that one of them has put into
    /// a queue.
    fn release_all(&mut self, queue: &str) -> u64 {
        let mut most = 0;
        while self.machine.next_wake_ms().is_some_and(|wake_ms| wake_ms <= self.at_ms + 1) {
            self.at_ms += 1;
            let before = self.ready(queue);
            self.run(Command::Release(Release {}));
            most = most.max(self.ready(queue) - before);
        }
        most
    }
}

fn published(exchange: &str, routing_key: &str) -> PublishMessage {
    PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..PublishMessage::default() }
}

#[test]
fn a_request_whose_queues_take_too_long_to_find_is_refused_and_others_are_not() {
    let mut bench = Bench::new();
    bench.declare("q", QueueSettings::default());
    bench.exchange("events", ExchangeKind::Topic);
    // After the first word any number of them match the key of a long row of equal ones, at many places at once.
    for number in 0..64_u32 {
        let parts = (0..120).map(|place| if number >> (place % 6) & 1 == 0 { "*" } else { "a" });
        bench.bind("events", "q", &format!("#.{}", parts.collect::<Vec<_>>().join(".")));
    }
    let mut publish = |message: PublishMessage, count: usize| {
        bench.run(Command::Publish(Publish { messages: vec![message; count], producer: None }))
    };
    let refused = Reply::Refused(Refusal::TooMuchRouting { limit: limits::LOOKS_MAX });
    assert_eq!(publish(published("events", &vec!["a"; 127].join(".")), 1), refused);
    assert!(matches!(publish(published("events", "order.eu.paid"), 1000), Reply::Published { .. }));
    assert!(matches!(publish(published("", "q"), 1000), Reply::Published { .. }));
}

#[test]
fn dead_letters_that_go_to_many_queues_are_made_little_by_little_and_none_is_lost() {
    const MESSAGES: u32 = 500;
    let mut bench = Bench::new();
    bench.fanout("dead", 50);
    let dead_letter = Some(DeadLetter { exchange: "dead".into(), routing_key: None });
    bench.declare("q", QueueSettings { dead_letter, ..QueueSettings::default() });
    let messages = vec![published("", "q"); MESSAGES as usize];
    bench.run(Command::Publish(Publish { messages, producer: None }));
    let receive = Receive { queue: "q".into(), messages_max: MESSAGES, lease_timeout_ms: 60_000, bytes_max: 0 };
    let Reply::Received { deliveries, .. } = bench.run(Command::Receive(receive)) else {
        panic!("nothing is received")
    };
    let leases = deliveries.iter().map(|delivery| Lease { sequence: delivery.sequence, token: delivery.token });
    let nack =
        Nack { queue: "q".into(), leases: leases.collect(), reject: true, reason: "no".into(), ..Nack::default() };
    bench.run(Command::Nack(nack));
    let at_once = bench.ready("dead-0");
    let most = bench.release_all("dead-0").max(at_once);
    assert!(
        at_once > 0 && most * 50 <= (limits::ERRANDS_MAX / limits::LOOKS_PER_COPY) as u64 + 50,
        "{at_once}, {most}"
    );
    assert_eq!((bench.ready("dead-0"), bench.ready("dead-49")), (MESSAGES.into(), MESSAGES.into()));
    let last = bench.machine.message(&bench.store, "dead-0", u64::from(MESSAGES) + 1).unwrap().unwrap();
    assert_eq!(last.record.content.headers["x-last-death-explanation"], "no");
}

#[test]
fn schedules_that_fire_at_once_into_many_queues_do_so_little_by_little_and_each_fires() {
    const SCHEDULES: u64 = 100;
    let mut bench = Bench::new();
    bench.fanout("all", 100);
    for number in 0..SCHEDULES {
        let recurrence = Recurrence { pattern: Some(Pattern::Dates(Dates { at_ms: vec![1_000] })) };
        let message = published("all", "");
        let definition =
            ScheduleDefinition { recurrence, message, misfire_after_ms: 60_000, ..ScheduleDefinition::default() };
        let declare = DeclareSchedule {
            schedule: number.to_string(),
            definition,
            replace: false,
            rules: 0,
            ..Default::default()
        };
        assert_eq!(bench.run(Command::DeclareSchedule(Box::new(declare))), Reply::ScheduleDeclared { created: true });
    }
    bench.at_ms = 1_000;
    let most = bench.release_all("all-0");
    assert!(most * 100 <= (limits::ERRANDS_MAX / limits::LOOKS_PER_COPY) as u64 + 100, "{most}");
    assert_eq!((bench.ready("all-0"), bench.ready("all-99")), (SCHEDULES, SCHEDULES));
}

#[test]
fn what_a_command_has_cost_is_told_also_if_it_is_refused() {
    let mut bench = Bench::new();
    bench.fanout("all", 3);
    bench.run(Command::DeclareQueue(DeclareQueue { queue: "one".into(), ..Default::default() }));
    let to = |exchange: &str, key: &str| PublishMessage {
        exchange: exchange.into(),
        routing_key: key.into(),
        ..Default::default()
    };
    let requests = [vec![to("", "one")], vec![to("all", ""), to("", "missing")], vec![to("all", "")]];
    let commands = requests.map(|messages| Command::Publish(Publish { messages, producer: None }));
    let applied = bench.machine.apply(&mut bench.store, 1, commands.into()).unwrap();
    assert!(matches!(applied.replies[1], Reply::Refused(_)));
    let [named, refused, copied] = applied.costs[..] else { panic!("{applied:?}") };
    assert!(named == 0 && 0 < refused && refused < copied, "{:?}", applied.costs);
}
