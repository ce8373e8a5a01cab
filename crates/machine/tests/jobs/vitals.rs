//! Tests the reasons for which messages wait, and the list of consumers.

use dwell_machine::*;

use super::fixture::*;

fn vitals(node: &Node, queue: &str) -> Vitals {
    node.machine.vitals(&node.store, queue).unwrap().unwrap()
}

fn obstacle(node: &Node) -> Option<Obstacle> {
    vitals(node, QUEUE).obstacle
}

fn declare(node: &mut Node, queue: &str) {
    node.apply(Command::DeclareQueue(DeclareQueue { queue: queue.into(), ..Default::default() }));
}

#[test]
fn the_obstacle_follows_the_consumers() {
    let mut node = Node::plain();
    assert_eq!(obstacle(&node), None);
    node.publish(vec![job("a"); 3]);
    assert_eq!(obstacle(&node), Some(Obstacle::NoConsumers));
    node.attach(1, 1);
    assert_eq!(obstacle(&node), Some(Obstacle::Busy));
    node.apply(Command::Detach(Detach { consumer: 1, attachment: 1, ..Detach::default() }));
    assert_eq!(obstacle(&node), Some(Obstacle::Disconnected));
    node.update("paused", QueueSettings { paused: true, ..Default::default() });
    assert_eq!(obstacle(&node), Some(Obstacle::Paused));
}

#[test]
fn a_reached_limit_is_the_obstacle() {
    let limit = rate(1, HOUR_MS).rate_limit.unwrap();
    let plain = QueueSettings::default;
    let of_group = |obstacle| Obstacle::Group("A".into(), obstacle);
    for (settings, message, expected) in [
        (QueueSettings { concurrency_max: 1, ..plain() }, job("a"), Obstacle::ConcurrencyLimit(1)),
        (rate(1, HOUR_MS), job("a"), Obstacle::RateLimit(limit)),
        (
            QueueSettings { group_concurrency_max: 2, ..plain() },
            member("A"),
            of_group(GroupObstacle::ConcurrencyLimit(2)),
        ),
        (
            QueueSettings { group_rate_limit: Some(limit), ..plain() },
            member("A"),
            of_group(GroupObstacle::RateLimit(limit)),
        ),
    ] {
        let mut node = Node::new(settings);
        node.publish(vec![message; 3]);
        node.receive(10);
        let is_delay_queue = expected == Obstacle::AwaitingExpiry;
        assert_eq!(obstacle(&node), Some(expected));
        assert_eq!(node.view().is_delay_queue, is_delay_queue);
        declare(&mut node, "work");
        declare(&mut node, "other");
        for (target, is_fed) in [(None, is_delay_queue), (Some("work"), is_delay_queue), (Some("other"), false)] {
            let found = is_fed.then(|| DelayQueue { name: QUEUE.into(), messages: 2 }).into_iter().collect();
            assert_eq!(node.machine.delay_queues(&node.store, target, None, |_| true).unwrap(), (found, None));
        }
    }
}

fn expiring_to(exchange: &str, routing_key: Option<&str>) -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: exchange.into(), routing_key: routing_key.map(Into::into) });
    QueueSettings { amqp: Some(AmqpSettings::default()), message_ttl_ms: HOUR_MS, dead_letter, ..Default::default() }
}

fn is_delay_queue_after(clients: impl FnOnce(&mut Node)) -> bool {
    let mut node = Node::new(expiring_to("", Some("next")));
    declare(&mut node, "next");
    node.publish(vec![job("a"); 3]);
    clients(&mut node);
    let is_delay_queue = node.view().is_delay_queue;
    assert_eq!(obstacle(&node) == Some(Obstacle::AwaitingExpiry), is_delay_queue);
    node.run_until(2 * HOUR_MS);
    assert_eq!(node.bulk(retry_all("next")).mutated == 0, is_delay_queue);
    is_delay_queue
}

#[test]
fn a_queue_whose_workers_never_acknowledged_is_not_a_delay_queue() {
    for credit in [0, 3] {
        assert!(!is_delay_queue_after(|node| {
            node.attach(1, credit);
            node.apply(Command::Detach(Detach { consumer: 1, attachment: 1, close: true, ..Detach::default() }));
        }));
    }
    assert!(!is_delay_queue_after(|node| {
        node.receive(1);
        node.reject(0);
    }));
}

#[test]
fn a_delay_queue_can_be_inspected() {
    assert!(is_delay_queue_after(|node| {
        node.receive(3);
        node.ack(0);
        node.fail(1, 0);
        node.fail(2, 0);
    }));
}

#[test]
fn a_delay_queue_feeds_a_queue_through_other_delay_queues() {
    let mut node = Node::new(expiring_to("", Some("first")));
    for (queue, settings) in [
        ("first", expiring_to("", Some("second"))),
        ("second", expiring_to("", Some("work"))),
        ("work", QueueSettings { message_ttl_ms: 0, ..expiring_to("", Some("dead")) }),
        ("dead", QueueSettings::default()),
        ("ring", expiring_to("", Some("ring"))),
    ] {
        node.apply(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
    }
    node.publish([job("a"), PublishMessage { routing_key: "ring".into(), ..job("b") }]);
    for (target, is_fed) in [("first", true), ("second", true), ("work", true), ("dead", false), ("ring", false)] {
        let found = is_fed.then(|| DelayQueue { name: QUEUE.into(), messages: 1 }).into_iter().collect();
        assert_eq!(node.machine.delay_queues(&node.store, Some(target), None, |_| true).unwrap(), (found, None));
    }
}

#[test]
fn a_search_for_delay_queues_continues_on_further_pages() {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("0".into()) });
    let amqp = Some(AmqpSettings::default());
    let mut node = Node::new(QueueSettings { amqp, message_ttl_ms: HOUR_MS, dead_letter, ..Default::default() });
    node.publish([job("a")]);
    (0..2000).for_each(|number| declare(&mut node, &number.to_string()));
    let page = |after| node.machine.delay_queues(&node.store, Some("0"), after, |_| true).unwrap();
    let (first, after) = page(None);
    assert_eq!(first, []);
    assert_eq!(page(after.as_deref()), (vec![DelayQueue { name: QUEUE.into(), messages: 1 }], None));
}

#[test]
fn a_blocked_group_is_late_and_names_the_message_that_blocks_it() {
    let mut node = Node::plain();
    node.run_until(1000);
    node.attach(1, 10);
    node.publish([member("A1"), member("A2")]);
    let first = node.runs[0].lease.sequence;
    assert_eq!(obstacle(&node), Some(Obstacle::Group("A".into(), GroupObstacle::Running(first))));
    node.fail(0, HOUR_MS);
    node.run_until(60_000);
    node.publish(vec![job("other"); 11]);
    node.reopen();
    assert_eq!(vitals(&node, QUEUE).waiting_since_ms, Some(1000));
    assert_eq!(obstacle(&node), Some(Obstacle::Group("A".into(), GroupObstacle::Retrying(first))));
    node.run_until(60_000 + LATE_AFTER_MS);
    assert_eq!(obstacle(&node), Some(Obstacle::Busy), "messages outside the group are late too");
}

#[test]
fn a_replacement_waits_for_the_running_version() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.upsert(replacing("old", 0));
    node.upsert(replacing("new", 0));
    assert_eq!(obstacle(&node), Some(Obstacle::EarlierVersion));
}

#[test]
fn a_suspect_is_the_obstacle_until_a_consumer_is_idle() {
    let mut node = Node::new(QueueSettings { attempts_max: 6, ..Default::default() });
    node.attach(1, 1);
    node.publish([job("poison")]);
    node.attach(2, 3);
    node.publish([job("other")]);
    node.crash(1);
    assert_eq!(obstacle(&node), Some(Obstacle::Suspect));
    node.ack(1);
    assert_eq!(obstacle(&node), None);
}

#[test]
fn only_an_amqp_delay_queue_awaits_expiry() {
    let amqp = Some(AmqpSettings::default());
    for (amqp, message_ttl_ms, was_consumed, expected) in [
        (amqp, HOUR_MS, false, Obstacle::AwaitingExpiry),
        (amqp, HOUR_MS, true, Obstacle::NoConsumers),
        (amqp, 0, false, Obstacle::NoConsumers),
        (None, HOUR_MS, false, Obstacle::NoConsumers),
    ] {
        let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("work".into()) });
        let mut node = Node::new(QueueSettings { amqp, message_ttl_ms, dead_letter, ..Default::default() });
        node.publish([job("a"), job("b"), job("c")]);
        if was_consumed {
            node.receive(2);
            node.ack(0);
            node.ack(1);
        }
        assert_eq!(obstacle(&node), Some(expected));
    }
}

#[test]
fn a_dead_letter_needs_no_consumer() {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    let mut node = Node::new(QueueSettings { dead_letter, ..Default::default() });
    declare(&mut node, "dead");
    node.publish([job("a")]);
    node.receive(1);
    node.nack(0, Nack { reject: true, ..Nack::default() });
    assert_eq!(vitals(&node, "dead").obstacle, Some(Obstacle::DeadLetter));
    declare(&mut node, "repairs");
    let moving = MoveMatching { queue: "dead".into(), to: "repairs".into(), ..Default::default() };
    node.apply(Command::MoveMatching(moving));
    assert_eq!(vitals(&node, "repairs").obstacle, Some(Obstacle::NoConsumers), "a moved message is work again");
}

#[test]
fn a_scan_of_vitals_visits_each_queue_once_in_bounded_pages() {
    let mut node = Node::plain();
    let names: Vec<String> = (0..300).map(|number| format!("q{number:03}")).collect();
    for name in &names {
        declare(&mut node, name);
        node.publish([PublishMessage { routing_key: name.clone(), ..job("a") }]);
    }
    let mut rest = Some(VitalsScan { prefix: "q".into(), after: None, limit: 290, finds_obstacles: true });
    let mut seen = Vec::new();
    while let Some(scan) = rest {
        let page;
        (page, rest) = node.machine.scan_vitals(&node.store, &scan, |_| true).unwrap();
        assert!(page.len() <= 128);
        seen.extend(page.into_iter().map(|vitals| vitals.name));
    }
    assert_eq!(seen, names[..290]);
}

#[test]
fn consumers_are_listed_with_their_state_and_leases() {
    let mut node = Node::new(QueueSettings { single_active_consumer: true, ..Default::default() });
    node.attach(1, 2);
    node.attach(2, 2);
    node.publish(vec![job("a"); 3]);
    let after =
        |key| Vec::from_iter(node.machine.consumers(QUEUE, key, 9).unwrap().iter().map(|it| (it.state, it.leases)));
    assert_eq!(after(0), [(ConsumerState::Busy, 2), (ConsumerState::Standby, 0)]);
    assert_eq!(after(1), [(ConsumerState::Standby, 0)]);
}
