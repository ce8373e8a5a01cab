//! Tests that trimming AMQP queues and retrying retained dead letters take bounded work.

use dwell_machine::*;

use crate::limits::fixture::{Fixture, published};

fn dead_letters_to(queue: &str) -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some(queue.into()) });
    QueueSettings { dead_letter, ..QueueSettings::default() }
}

fn drop_head(messages_max: u64, target: &str) -> QueueSettings {
    let amqp = Some(AmqpSettings::default());
    let overflow = Overflow::DropHead.into();
    QueueSettings { amqp, overflow, messages_max, limits_ready: true, ..dead_letters_to(target) }
}

#[test]
fn a_long_ring_of_full_amqp_queues_stops_passing_messages_around() {
    const QUEUES: usize = limits::DEATHS_MAX + 8;
    let mut fixture = Fixture::new();
    for queue in 0..QUEUES {
        fixture.declare(&queue.to_string(), drop_head(1, &((queue + 1) % QUEUES).to_string()));
        fixture.publish(published("", &queue.to_string()), 1);
    }
    fixture.publish(published("", "0"), 1);
    for _ in 0..10 {
        fixture.at_ms += 1;
        fixture.run(Command::Release(Release::default()));
    }
    assert_eq!((fixture.machine.next_wake_ms(), fixture.machine.usage().messages), (None, QUEUES as u64));
}

#[test]
fn publishers_cannot_outpace_a_length_limit() {
    let mut fixture = Fixture::new();
    fixture.declare("q", drop_head(10, "dead"));
    let publish = Command::Publish(Publish { messages: vec![published("", "q"); 1000], producer: None });
    fixture.machine.apply(&mut fixture.store, 1, vec![publish; 5]).unwrap();
    assert_eq!(fixture.ready("q"), 10);
}

#[test]
fn trimming_a_backlog_does_not_delay_timers() {
    let mut fixture = Fixture::new();
    fixture.declare("dead", QueueSettings::default());
    fixture.declare("other", QueueSettings::default());
    fixture.declare("q", drop_head(0, "dead"));
    (0..6).for_each(|_| drop(fixture.publish(published("", "q"), 1000)));
    fixture.publish(PublishMessage { delay_ms: 5, ..published("", "other") }, 1);
    let fields = vec!["messages_max".into()];
    fixture.run(Command::UpdateQueue(UpdateQueue { queue: "q".into(), settings: drop_head(1, "dead"), fields }));
    fixture.at_ms += 5;
    fixture.run(Command::Release(Release::default()));
    assert!(fixture.ready("other") == 1 && fixture.ready("q") > 1);
    fixture.release_all("dead");
    assert_eq!((fixture.ready("q"), fixture.ready("dead")), (1, 5999));
}

#[test]
fn retained_dead_letters_are_retried_in_batches() {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings { message_ttl_ms: 1, ..dead_letters_to("dead") });
    (0..3).for_each(|_| drop(fixture.publish(published("", "q"), 1000)));
    fixture.release_all("q");
    assert_eq!((fixture.machine.queue("q").unwrap().counts.retained, fixture.machine.next_wake_ms()), (3000, None));
    fixture.declare("dead", QueueSettings::default());
    fixture.run(Command::Release(Release::default()));
    assert!((1..=limits::RELEASE_STEP_MAX as u64).contains(&fixture.ready("dead")));
    fixture.machine = Machine::open(&fixture.store).unwrap();
    fixture.release_all("dead");
    assert_eq!((fixture.machine.queue("q").unwrap().counts, fixture.ready("dead")), (Counts::default(), 3000));
}

#[test]
fn queues_that_dead_letter_to_each_other_make_a_bounded_number_of_copies() {
    let zero_length = Some(AmqpSettings { zero_length: true, ..AmqpSettings::default() });
    for (amqp, message_ttl_ms) in [(zero_length, 0), (None, 1)] {
        let mut fixture = Fixture::new();
        let exchange = String::from("all");
        let kind = ExchangeKind::Fanout.into();
        fixture.run(Command::DeclareExchange(DeclareExchange {
            exchange: exchange.clone(),
            kind,
            ..Default::default()
        }));
        for queue in (0..12).map(|number| number.to_string()) {
            let dead_letter = Some(DeadLetter { exchange: exchange.clone(), routing_key: None });
            fixture.declare(&queue, QueueSettings { amqp, message_ttl_ms, dead_letter, ..drop_head(100_000, "") });
            fixture.run(Command::Bind(Binding {
                exchange: exchange.clone(),
                destination: queue,
                ..Default::default()
            }));
        }
        fixture.publish(published("", "0"), 1);
        for _ in 0..200 {
            fixture.at_ms += 1;
            fixture.run(Command::Release(Release::default()));
        }
        assert_eq!((fixture.machine.next_wake_ms(), fixture.machine.usage().messages), (None, 11 * 10 * 9 * 8));
    }
}
