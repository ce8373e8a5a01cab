//! Tests the rules that apply only to the partitions of a namespace.

use dwell_machine::*;

const START_MS: u64 = 1_800_000_000_000;
const QUEUE: &str = "orders";
const COUNT: u32 = 3;

struct Node {
    machine: Machine,
    store: MemoryStore,
    now_ms: u64,
    effects: Vec<Effect>,
}

impl Node {
    fn new(partition: Option<u32>, wall_ms: u64) -> Node {
        let store = MemoryStore::default();
        let mut node = Node { machine: Machine::open(&store).unwrap(), store, now_ms: START_MS, effects: Vec::new() };
        node.lead(partition, wall_ms);
        node
    }

    /// Returns partition 0 with [`QUEUE`].
    fn with_queue(settings: QueueSettings) -> Node {
        let mut node = Node::new(Some(0), 0);
        node.run(Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), settings, ..Default::default() }));
        node
    }

    fn lead(&mut self, index: Option<u32>, wall_ms: u64) {
        let partition = index.map(|index| Partition { index, count: COUNT });
        self.run(Command::AdvanceIds(AdvanceIds { wall_ms, partition, ..AdvanceIds::default() }));
    }

    fn run(&mut self, command: Command) -> Reply {
        let mut applied = self.machine.apply(&mut self.store, self.now_ms, vec![command]).unwrap();
        self.effects = applied.effects;
        applied.replies.remove(0)
    }

    fn change(&self, number: u64) -> Option<Command> {
        let change = self.machine.topology_change(&self.store, number).unwrap()?;
        Some(Command::ReplayTopologyChange(Box::new(change)))
    }

    fn publish(&mut self, sequence: Option<u64>) -> Reply {
        let producer =
            sequence.map(|sequence| ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let messages = vec![PublishMessage { routing_key: QUEUE.into(), ..PublishMessage::default() }];
        self.run(Command::Publish(Publish { messages, producer }))
    }

    fn attach(&mut self) -> u64 {
        let attach = Attach {
            queue: QUEUE.into(),
            attachment: 7,
            session_timeout_ms: 100,
            is_pulled: true,
            ..Attach::default()
        };
        let Reply::Attached { consumer, .. } = self.run(Command::Attach(attach)) else { panic!("not attached") };
        consumer
    }

    fn take(&mut self, consumer: u64, count: u32, is_idle: bool) -> Vec<Lease> {
        self.run(Command::Take(Take { consumer, attachment: 7, count, is_idle }));
        let lease_of = |effect: &Effect| match effect {
            Effect::Deliver { delivery, .. } => Some(Lease { sequence: delivery.sequence, token: delivery.token }),
            _ => None,
        };
        self.effects.iter().filter_map(lease_of).collect()
    }

    fn status(&self) -> PullStatus {
        let status_of = |effect: &Effect| if let Effect::Pulled { status, .. } = effect { Some(*status) } else { None };
        self.effects.iter().rev().find_map(status_of).unwrap()
    }
}

fn declare(queue: &str) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..Default::default() })
}

fn stored(reply: Reply) -> (u64, bool) {
    match reply {
        Reply::Published { results, duplicate, .. } if let [PublishResult::Stored { sequence }] = results[..] => {
            (sequence, duplicate)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_sequence_number_names_its_partition_under_every_leader() {
    let first = Node::with_queue(QueueSettings::default());
    let mut node = Node::new(Some(2), 0);
    node.run(first.change(1).unwrap());
    for wall_ms in [START_MS, START_MS + 1, START_MS + 2, 5] {
        let sequences = [(); 2].map(|()| stored(node.publish(None)).0);
        assert_eq!(sequences.map(|sequence| sequence % u64::from(COUNT)), [2, 2]);
        node.lead(Some(2), wall_ms);
    }
}

#[test]
fn topology_changes_apply_once_in_order_and_give_a_queue_one_id() {
    let mut first = Node::new(Some(0), START_MS);
    let mut other = Node::new(Some(1), START_MS + 5000);
    first.run(declare(QUEUE));
    first.run(declare(QUEUE));
    first.run(Command::DeleteQueue(DeleteQueue { queue: QUEUE.into(), ..Default::default() }));
    first.run(declare(QUEUE));
    assert_eq!(first.machine.topology_numbers(), (0, 3), "a redeclaration is no change");

    for (number, applied) in [(2, 0), (1, 1), (1, 1), (3, 1), (2, 2), (3, 3), (2, 3)] {
        other.run(first.change(number).unwrap());
        assert_eq!(other.machine.topology_numbers().1, applied);
    }
    assert_eq!(other.machine.readiness(QUEUE).unwrap(), first.machine.readiness(QUEUE).unwrap());
    assert!(matches!(other.run(declare("direct")), Reply::Refused(_)));

    first.run(Command::ConfirmTopologyChanges(ConfirmTopologyChanges { through: 2 }));
    assert_eq!(first.machine.topology_numbers(), (2, 3));

    for number in 3..=limits::TOPOLOGY_CHANGES_MAX {
        first.run(declare(&number.to_string()));
    }
    assert_eq!([1, 2].map(|number| first.change(number).is_some()), [false, true]);
}

#[test]
fn a_restored_first_partition_catches_up_with_another() {
    let mut first = Node::new(Some(0), START_MS);
    let mut other = Node::new(Some(1), START_MS);
    first.run(declare(QUEUE));
    other.run(first.change(1).unwrap());

    let mut restored = Node::new(Some(0), START_MS + 5000);
    restored.run(other.change(1).unwrap());
    restored.run(declare("later"));
    other.run(restored.change(2).unwrap());
    for queue in [QUEUE, "later"] {
        assert_eq!(restored.machine.readiness(queue).unwrap(), other.machine.readiness(queue).unwrap());
    }
    assert!(restored.machine.readiness("later").unwrap().0 > (START_MS + 5000) * 1000, "a lost ID was used again");
}

#[test]
fn any_partition_answers_a_redeclaration_that_changes_nothing() {
    let first = Node::with_queue(QueueSettings::default());
    let mut other = Node::new(Some(1), START_MS);
    other.run(first.change(1).unwrap());
    assert_eq!(other.run(declare(QUEUE)), Reply::QueueDeclared { created: false });

    let newer = Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), version: 1, ..Default::default() });
    assert!(matches!(other.run(newer), Reply::Refused(_)));
}

#[test]
fn a_replay_is_not_held_to_the_quotas_of_its_partition() {
    let mut node = Node::new(Some(1), START_MS);
    let count = limits::EXCHANGES_MAX as u64 / 2 + 1;
    for number in 1..=count {
        let exchange = DeclareExchange { exchange: number.to_string(), owner: "ada".into(), ..Default::default() };
        let command = Some(Command::DeclareExchange(exchange));
        node.run(Command::ReplayTopologyChange(Box::new(TopologyChange { number, last_queue: 0, command })));
    }
    assert_eq!(node.machine.topology_numbers().1, count);
}

#[test]
fn no_queue_expires_by_itself_in_a_partition() {
    let mut node = Node::new(Some(0), START_MS);
    let exchange = DeclareExchange { exchange: "later".into(), routes_when_due: true, ..Default::default() };
    node.run(Command::DeclareExchange(exchange));
    node.run(Command::DeleteExchange(DeleteExchange { exchange: "later".into(), ..Default::default() }));
    for _ in 0..3 {
        node.now_ms += 24 * 3_600_000;
        node.run(Command::Release(Release::default()));
    }
    assert!(node.machine.queue(&holding_queue("later")).is_some());
}

#[test]
fn a_replay_reuses_no_queue_id_and_skips_no_refused_change() {
    let mut node = Node::new(Some(1), START_MS);
    let replay = |number, command| {
        Command::ReplayTopologyChange(Box::new(TopologyChange { number, last_queue: 40, command: Some(command) }))
    };
    node.run(replay(1, declare("a")));
    node.run(replay(2, declare("b")));
    assert_eq!(["a", "b"].map(|queue| node.machine.readiness(queue).unwrap().0), [41, 42]);

    let missing = Command::DeleteQueue(DeleteQueue { queue: "missing".into(), ..Default::default() });
    assert!(matches!(node.run(replay(3, missing)), Reply::Refused(_)));
    assert_eq!(node.machine.topology_numbers().1, 2);
}

#[test]
fn a_redeclaration_that_restores_a_holding_queue_is_relayed() {
    let mut node = Node::new(Some(0), START_MS);
    let exchange = DeclareExchange { exchange: "later".into(), routes_when_due: true, ..Default::default() };
    node.run(Command::DeclareExchange(exchange.clone()));
    node.run(Command::DeleteQueue(DeleteQueue { queue: holding_queue("later"), ..Default::default() }));

    for _ in 0..2 {
        assert_eq!(node.run(Command::DeclareExchange(exchange.clone())), Reply::ExchangeDeclared { created: false });
        assert_eq!(node.machine.topology_numbers().1, 3);
    }
}

#[test]
fn no_calendar_change_depends_on_the_schedules_of_one_partition() {
    let mut node = Node::new(Some(0), START_MS);
    let declare = |time_zone: &str, version| {
        let weekly = vec![WeeklyPeriod { days: vec![1], start: "09:00".into(), end: "17:00".into() }];
        let definition = CalendarDefinition { time_zone: time_zone.into(), weekly, ..Default::default() };
        Command::DeclareCalendar(Box::new(DeclareCalendar {
            calendar: "hours".into(),
            definition,
            version,
            owner: String::new(),
        }))
    };
    assert_eq!(node.run(declare("UTC", 1)), Reply::CalendarDeclared(CalendarOutcome::Created));
    for change in [declare("Asia/Tokyo", 2), Command::DeleteCalendar(DeleteCalendar { calendar: "hours".into() })] {
        assert!(matches!(node.run(change), Reply::Refused(Refusal::CalendarPartitioned { .. })));
    }
}

#[test]
fn a_producer_may_skip_numbers_and_leaves_no_outcomes_behind() {
    let mut node = Node::with_queue(QueueSettings::default());
    let (sequence, _) = stored(node.publish(Some(3)));
    stored(node.publish(Some(200)));
    assert_eq!(stored(node.publish(Some(3))), (sequence, true));
    assert!(matches!(node.publish(Some(4)), Reply::Refused(Refusal::SequenceTooOld { .. })));

    let outcomes = |node: &Node| node.store.rows().filter(|row| row.0 == Table::Outcomes).count();
    stored(node.publish(Some(400)));
    assert_eq!(outcomes(&node), 2);
    stored(node.publish(Some(u64::MAX / 2)));
    assert_eq!(outcomes(&node), 1);

    node.now_ms += 2 * limits::PRODUCER_IDLE_MS;
    node.run(Command::Release(Release::default()));
    assert_eq!(outcomes(&node), 0);
}

#[test]
fn a_pulled_consumer_gets_only_what_is_taken_and_reports_every_ended_lease() {
    let mut node = Node::with_queue(QueueSettings::default());
    let consumer = node.attach();
    assert!(!node.status().has_ready);
    for _ in 0..3 {
        node.publish(None);
        assert!(matches!(node.effects[..], [Effect::Wake { .. }]));
    }

    let leases = node.take(consumer, 2, false);
    assert!(matches!(node.status(), PullStatus { held: 2, answers_take: true, has_ready: true, .. }));
    node.run(Command::Ack(Ack { queue: QUEUE.into(), leases }));
    assert!(matches!(node.status(), PullStatus { held: 0, answers_take: false, has_ready: true, .. }));
    assert_eq!(node.take(consumer, 2, false).len(), 1);
    assert!(!node.status().has_ready);
}

#[test]
fn a_crash_leaves_the_last_attempt_for_a_client_that_holds_nothing_anywhere() {
    let mut node = Node::with_queue(QueueSettings { attempts_max: 1, ..QueueSettings::default() });
    node.publish(None);
    let crash = |node: &mut Node, consumer| {
        node.run(Command::Detach(Detach { consumer, attachment: 7, ..Detach::default() }));
        node.now_ms += 1000;
        node.run(Command::Release(Release::default()));
    };

    // This is the only lease here, but the cause of the crash may be in another partition.
    let consumer = node.attach();
    assert_eq!(node.take(consumer, 1, false).len(), 1);
    crash(&mut node, consumer);

    node.publish(None);
    let consumer = node.attach();
    assert!(node.status().has_suspect);
    assert_eq!(node.take(consumer, 5, true).len(), 1);
    assert!(node.status().is_isolated);
    assert_eq!(node.take(consumer, 5, false), []);
    crash(&mut node, consumer);
    assert_eq!(node.machine.queue(QUEUE).unwrap().counts.failed, 1);
}

#[test]
fn the_catalog_treats_the_partitions_as_one_namespace() {
    let mut node = Node::new(None, 0);
    let create = |name: &str, count| {
        let bootstrap_nodes = vec![BootstrapNode { node_id: 1, ..BootstrapNode::default() }];
        let partitions = vec![PartitionNodes { bootstrap_nodes: bootstrap_nodes.clone() }; count];
        let quotas = Quotas { queues: 5, messages: 100, ..Quotas::default() };
        let name = name.into();
        Command::CreateNamespace(CreateNamespace {
            name,
            replicas: 1,
            bootstrap_nodes,
            partitions,
            quotas,
            ..Default::default()
        })
    };
    for (name, count, is_accepted) in [
        ("shop", 12, true),
        ("shop", 12, true),
        ("shop", 0, false),
        ("shop-2", 0, true),
        ("shop#3", 0, false),
        ("x", 1, false),
    ] {
        assert_eq!(matches!(node.run(create(name, count)), Reply::Namespace { .. }), is_accepted, "{name} {count}");
    }

    node.run(Command::UpdateNamespace(UpdateNamespace {
        name: "shop".into(),
        bytes_max: Some(120),
        ..Default::default()
    }));
    let groups = node.machine.catalog().groups_of("shop");
    assert_eq!((groups.len(), groups[10].name.as_str()), (12, "shop#10"));
    assert_eq!(groups[10].own_quotas(), Quotas { queues: 5, messages: 9, bytes: 10, connections: 0 });

    let delete = |name: &str| Command::DeleteNamespace(DeleteNamespace { name: name.into() });
    assert_eq!(node.run(delete("shop#3")), Reply::NamespaceDeleted { deleted: false });
    node.run(delete("shop"));
    assert_eq!(node.machine.catalog().namespaces().len(), 1);
    assert!(matches!(node.run(create("shop", 0)), Reply::Refused(Refusal::NamespaceDeleting { .. })));
}
