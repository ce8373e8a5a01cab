//! Tests policies and the default queue type.

use dwell_machine::*;

use crate::replicas::Replicas;

fn amqp(queue_type: QueueType) -> QueueSettings {
    let amqp = Some(AmqpSettings { queue_type: queue_type.into(), ..Default::default() });
    QueueSettings { amqp, ..Default::default() }
}

fn classic() -> QueueSettings {
    amqp(QueueType::Classic)
}

fn declare(queue: &str, settings: QueueSettings) -> Command {
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() })
}

fn publish(exchange: &str, routing_key: &str) -> Command {
    let message = PublishMessage { exchange: exchange.into(), routing_key: routing_key.into(), ..Default::default() };
    Command::Publish(Publish { messages: vec![message], producer: None })
}

fn ttl(ttl_ms: u64) -> PolicySettings {
    PolicySettings { message_ttl_ms: Some(ttl_ms), ..Default::default() }
}

fn policy(name: &str, pattern: &str, settings: PolicySettings) -> Policy {
    Policy { name: name.into(), pattern: pattern.into(), settings, ..Default::default() }
}

fn set(policy: Policy) -> Command {
    Command::SetPolicy(Box::new(policy))
}

fn delete(policy: &str) -> Command {
    Command::DeletePolicy(DeletePolicy { policy: policy.into(), operator: false })
}

fn effective(own: QueueSettings, settings: PolicySettings) -> QueueSettings {
    let mut node = Replicas::new();
    node.run_all(vec![set(policy("p", "", settings)), declare("q", own)]);
    node.queue("q").settings
}

#[test]
fn a_policy_applies_to_existing_and_later_queues_until_it_is_deleted() {
    let mut node = Replicas::new();
    node.run_all(vec![declare("work", classic()), declare("wait-1", classic())]);
    let dead_letter_exchange = Some(String::new());
    let dead_letter_routing_key = Some("work".into());
    node.run(set(policy("p", "^wait", PolicySettings { dead_letter_exchange, dead_letter_routing_key, ..ttl(300) })));
    node.run_all(vec![declare("wait-2", classic()), publish("", "wait-1"), publish("", "wait-2")]);
    node.advance(301);
    assert_eq!(node.queue("work").counts.ready, 2);
    node.run(delete("p"));
    assert_eq!((node.queue("wait-1").settings, node.queue("wait-2").policies), (classic(), None));
    assert_eq!(node.run(delete("p")), Reply::Refused(Refusal::PolicyNotFound { policy: "p".into() }));
}

#[test]
fn only_the_highest_priority_applies_and_an_operator_policy_caps_it() {
    let mut node = Replicas::new();
    let limits = |node: &Replicas| (node.queue("q").settings.message_ttl_ms, node.queue("q").settings.messages_max);
    node.run(declare("q", classic()));
    node.run(set(policy("a", "q", PolicySettings { messages_max: Some(5), ..ttl(100) })));
    node.run(set(Policy { priority: 1, ..policy("b", "q", ttl(900)) }));
    assert_eq!(limits(&node), (900, 0));
    node.run(set(Policy { operator: true, ..policy("b", "q", ttl(500)) }));
    assert_eq!(limits(&node), (500, 0));
    node.run(delete("b"));
    assert_eq!(limits(&node), (100, 5));
}

#[test]
fn the_lower_limit_wins_and_each_dead_letter_argument_wins_on_its_own() {
    let dead_letter = Some(DeadLetter { exchange: "own".into(), routing_key: None });
    let own = QueueSettings { message_ttl_ms: 200, messages_max: 9, dead_letter, ..classic() };
    let dead_letter_exchange = Some("other".into());
    let dead_letter_routing_key = Some("key".into());
    let settings = PolicySettings { messages_max: Some(3), dead_letter_exchange, dead_letter_routing_key, ..ttl(500) };
    let found = effective(own, settings);
    assert_eq!((found.message_ttl_ms, found.messages_max), (200, 3));
    assert_eq!(found.dead_letter, Some(DeadLetter { exchange: "own".into(), routing_key: Some("key".into()) }));
}

#[test]
fn zero_is_a_limit_and_a_delivery_limit_excludes_classic_queues() {
    let zeros = PolicySettings { messages_max: Some(0), delivery_limit: Some(0), ..ttl(0) };
    let found = effective(amqp(QueueType::Quorum), zeros.clone());
    assert!(found.amqp.is_some_and(|amqp| amqp.zero_ttl && amqp.zero_length));
    assert_eq!(found.attempts_max, 1);
    assert_eq!(effective(classic(), zeros), classic());
}

#[test]
fn the_overflow_argument_wins_except_in_a_quorum_queue() {
    use AmqpOverflow::{DropHead, RejectPublish, Unspecified};
    let limit = PolicySettings { messages_max: Some(1), ..Default::default() };
    for (queue_type, argument, of_policy, expected) in [
        (QueueType::Classic, Unspecified, Unspecified, Overflow::DropHead),
        (QueueType::Classic, Unspecified, RejectPublish, Overflow::Reject),
        (QueueType::Classic, DropHead, RejectPublish, Overflow::DropHead),
        (QueueType::Quorum, DropHead, RejectPublish, Overflow::Reject),
        (QueueType::Quorum, RejectPublish, Unspecified, Overflow::Reject),
    ] {
        let mut own = amqp(queue_type);
        own.amqp.as_mut().unwrap().set_overflow(argument);
        let found = effective(own, PolicySettings { overflow: of_policy.into(), ..limit.clone() });
        assert_eq!(found.overflow(), expected, "{queue_type:?} {argument:?} {of_policy:?}");
    }
    assert_eq!(effective(QueueSettings::default(), limit).overflow(), Overflow::Reject);
}

#[test]
fn a_new_policy_trims_and_expires_an_existing_queue() {
    let mut node = Replicas::new();
    node.run_all(vec![declare("q", classic()), publish("", "q"), publish("", "q")]);
    let settings = PolicySettings { messages_max: Some(1), idle_ttl_ms: Some(500), ..Default::default() };
    node.run(set(policy("p", "", settings)));
    assert_eq!(node.queue("q").counts.ready, 1);
    node.advance(501);
    assert_eq!(node.machine.queue("q"), None);
}

#[test]
fn redeclarations_and_updates_use_the_settings_without_the_policy() {
    let mut node = Replicas::new();
    node.run_all(vec![declare("q", classic()), set(policy("p", "", ttl(300)))]);
    assert_eq!(node.run(declare("q", classic())), Reply::QueueDeclared { created: false });
    let with_policy = node.queue("q").settings;
    assert!(matches!(node.run(declare("q", with_policy)), Reply::Refused(Refusal::QueueDiffers { .. })));
    let paused = QueueSettings { paused: true, ..classic() };
    let update = UpdateQueue { queue: "q".into(), settings: paused.clone(), fields: vec!["paused".into()] };
    node.run(Command::UpdateQueue(update));
    assert_eq!((node.queue("q").settings.paused, node.queue("q").settings.message_ttl_ms), (true, 300));
    node.run(delete("p"));
    assert_eq!(node.queue("q").settings, paused);
}

#[test]
fn a_policy_sets_the_alternate_of_an_exchange_that_has_none() {
    let mut node = Replicas::new();
    let exchange = |name: &str, alternate: &str| {
        let exchange = name.into();
        let alternate = alternate.into();
        Command::DeclareExchange(DeclareExchange { exchange, alternate, ..Default::default() })
    };
    let bind = Command::Bind(Binding { exchange: "lost".into(), destination: "q".into(), ..Default::default() });
    node.run_all(vec![declare("q", classic()), exchange("lost", ""), bind, exchange("x1", "")]);
    node.run(set(policy("p", "^x", PolicySettings { alternate_exchange: Some("lost".into()), ..Default::default() })));
    let redeclared = node.run_all(vec![exchange("x2", ""), exchange("x3", "own"), exchange("x1", "")]);
    assert_eq!(redeclared, Reply::ExchangeDeclared { created: false });
    node.run_all(vec![publish("x1", ""), publish("x2", ""), publish("x3", ""), delete("p"), publish("x1", "")]);
    assert_eq!(node.queue("q").counts.ready, 2);
}

#[test]
fn holding_queues_and_reply_queues_are_exempt() {
    let mut node = Replicas::new();
    let exchange = DeclareExchange { exchange: "x".into(), routes_when_due: true, ..Default::default() };
    node.run_all(vec![Command::DeclareExchange(exchange), declare("amq.rabbitmq.reply-to.a", classic())]);
    node.run(set(policy("p", "", ttl(1))));
    let applied: Vec<_> = node.machine.queues("", None, 10).into_iter().map(|queue| queue.policies).collect();
    assert_eq!(applied, [None, None]);
}

#[test]
fn a_change_reaches_many_queues_in_batches() {
    const QUEUES: usize = 1500;
    let mut node = Replicas::new();
    let count = |node: &Replicas, ttl_ms: u64| {
        node.machine.queues("", None, QUEUES).iter().filter(|queue| queue.settings.message_ttl_ms == ttl_ms).count()
    };
    node.run_all((0..QUEUES).map(|number| declare(&number.to_string(), classic())).collect());
    node.run(set(policy("p", "", ttl(100))));
    assert!(node.machine.is_applying_policies() && count(&node, 100) < QUEUES / 2);
    node.run(set(policy("p", "", ttl(200))));
    node.advance(0);
    assert!(!node.machine.is_applying_policies() && count(&node, 200) == QUEUES);
}

#[test]
fn the_number_of_policies_is_limited() {
    let mut node = Replicas::new();
    let limit = limits::POLICIES_MAX;
    let last = node.run_all((0..=limit).map(|number| set(policy(&number.to_string(), "q", ttl(1)))).collect());
    assert_eq!(last, Reply::Refused(Refusal::TooManyPolicies { limit }));
    assert_eq!(node.run(set(policy("0", "q", ttl(2)))), Reply::Done);
}

#[test]
fn the_default_queue_type_applies_only_to_new_untyped_queues() {
    let mut node = Replicas::new();
    let untyped = |queue: &str| declare(queue, amqp(QueueType::Unspecified));
    node.run(untyped("old"));
    node.run(Command::SetDefaultQueueType(SetDefaultQueueType { queue_type: QueueType::Quorum.into() }));
    node.run(set(Policy { apply_to: PolicyTarget::QuorumQueues.into(), ..policy("p", "", ttl(1)) }));
    node.run_all(vec![untyped("new"), declare("typed", classic())]);
    for queue in ["old", "new"] {
        assert_eq!(node.run(untyped(queue)), Reply::QueueDeclared { created: false });
    }
    let is_quorum = ["old", "new", "typed"].map(|queue| node.queue(queue).policies.is_some());
    assert_eq!(is_quorum, [false, true, false]);
}

#[test]
fn a_policy_key_on_a_declared_default_exchange_needs_write_permission() {
    let mut node = Replicas::new();
    let dead_letter_exchange = Some("out".into());
    let dead_letter_routing_key = Some("private".into());
    node.run(set(policy("p", "^wait", PolicySettings { dead_letter_exchange, dead_letter_routing_key, ..ttl(10) })));
    let wait = declare("wait", QueueSettings { dead_letter: Some(DeadLetter::default()), ..classic() });
    node.run_all(vec![declare("private", classic()), wait.scoped_to_user("ann"), publish("", "wait")]);
    node.advance(11);
    assert_eq!((node.queue("private").counts.ready, node.queue("wait").counts.retained), (0, 1));
}
