//! Golden-file tests for RabbitMQ's semantics and for policies.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::formats::scenario::{START_MS, check_log, let_two_minutes_pass, message, orders};

/// Returns the settings of a queue with a TTL of 0 that dead-letters to the default exchange.
fn wait_settings() -> QueueSettings {
    QueueSettings {
        message_ttl_ms: 100,
        dead_letter: Some(DeadLetter { exchange: String::new(), routing_key: None }),
        dead_letter_strategy: DeadLetterStrategy::AtLeastOnce.into(),
        amqp: Some(AmqpSettings { ignores_priority: true, zero_ttl: true, ..AmqpSettings::default() }),
        ..QueueSettings::default()
    }
}

fn declare(queue: &str, settings: QueueSettings) -> Command {
    let declared_with = "x-queue-type=classic".into();
    Command::DeclareQueue(DeclareQueue {
        queue: queue.into(),
        settings,
        declared_with,
        owner: "ann".into(),
        ..Default::default()
    })
}

fn grant(pattern: &str) -> Command {
    Command::SetWriteGrants(SetWriteGrants { patterns: [("ann".to_owned(), pattern.to_owned())].into() })
}

/// Returns commands that publish to `wait` with the key `orders`, both directly and through a delayed exchange.
fn commands() -> Vec<Command> {
    let mut commands = vec![declare("wait", wait_settings()), declare("orders", QueueSettings::default())];
    for (sequence, exchange, routes_when_due) in [(1, "now", false), (2, "later", true)] {
        let kind = ExchangeKind::Fanout.into();
        let fanout = DeclareExchange { exchange: exchange.into(), kind, routes_when_due, ..Default::default() };
        let declared_with = "arguments".into();
        let binding =
            Binding { exchange: exchange.into(), destination: "wait".into(), declared_with, ..Default::default() };
        let mut delayed =
            PublishMessage { exchange: exchange.into(), delay_ms: 500, ttl_ms: 100, priority: 5, ..message("retry") };
        delayed.from_x_delay = true;
        delayed.zero_ttl = true;
        delayed.content.properties = vec![0, 0];
        delayed.content.headers.insert("x-delay".into(), "500".into());
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let publish = Command::Publish(Publish { messages: vec![delayed], producer }).with_digest();
        commands.extend([Command::DeclareExchange(fanout), Command::Bind(binding), publish]);
    }
    commands
}

#[test]
fn retained_dead_letters_match_the_recorded_files_and_survive_a_restore() {
    let settings = PolicySettings { messages_max: Some(10), ..PolicySettings::default() };
    let policy = Policy { name: "short".into(), pattern: orders(), settings, ..Policy::default() };
    let configure = vec![grant("other"), Command::SetPolicy(Box::new(policy))];
    check_log("amqp", vec![(START_MS, configure), (START_MS + 1, commands())]);

    let mut store = golden::rows("amqp");
    rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &[].into()).unwrap();
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.queue("wait").unwrap().counts.retained, 1);
    machine
        .apply(&mut store, START_MS + 2, vec![grant("orders"), Command::ResumeNamespace(ResumeNamespace {})])
        .unwrap();
    let_two_minutes_pass(&mut machine, &mut store);
    assert_eq!(machine.queue("wait").unwrap().counts, Counts::default());
    assert_eq!(machine.queue("orders").unwrap().counts.ready, 2);
}

#[test]
fn policies_and_the_default_queue_type_match_the_recorded_files() {
    let set = |name: &str, operator, messages_max| {
        let settings = PolicySettings { messages_max: Some(messages_max), ..PolicySettings::default() };
        let policy = Policy { name: name.into(), pattern: orders(), operator, settings, ..Policy::default() };
        Command::SetPolicy(Box::new(policy))
    };
    let default_type = Command::SetDefaultQueueType(SetDefaultQueueType { queue_type: QueueType::Quorum.into() });
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), ..DeclareQueue::default() });
    let delete = Command::DeletePolicy(DeletePolicy { policy: "short".into(), operator: false });
    let start = vec![default_type, declare, set("short", false, 10), set("cap", true, 100)];
    check_log("policies", vec![(START_MS, start), (START_MS + 1, vec![delete])]);
}
