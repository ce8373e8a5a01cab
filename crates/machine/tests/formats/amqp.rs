//! Tests that RabbitMQ's semantics take effect only after the command format of Dwell 0.2.0 is adopted.

use dwell_machine::*;
use dwell_test_support::golden;

use crate::scenario::{START_MS, apply_all, check_log, let_two_minutes_pass, message, orders};

/// Returns what Dwell 0.1.0 stores for a queue with a TTL of 0 that dead-letters to the default exchange.
fn old_settings() -> QueueSettings {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: None });
    QueueSettings { message_ttl_ms: 100, dead_letter, ..QueueSettings::default() }
}

fn new_settings(strategy: DeadLetterStrategy) -> QueueSettings {
    let amqp = AmqpSettings { ignores_priority: true, zero_ttl: true, ..AmqpSettings::default() };
    QueueSettings { amqp: Some(amqp), dead_letter_strategy: strategy.into(), ..old_settings() }
}

fn declare(queue: &str, settings: QueueSettings) -> Command {
    let declared_with = "x-queue-type=classic".into();
    Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, declared_with, owner: "ann".into() })
}

fn grant(pattern: &str) -> Command {
    Command::SetWriteGrants(SetWriteGrants { patterns: [("ann".to_owned(), pattern.to_owned())].into() })
}

/// Returns commands that publish to `wait` with the key `orders`, both directly and through a delayed exchange.
fn commands(has_new_fields: bool) -> Vec<Command> {
    let settings = if has_new_fields { new_settings(DeadLetterStrategy::AtLeastOnce) } else { old_settings() };
    let mut commands = vec![declare("wait", settings), declare("orders", QueueSettings::default())];
    for (sequence, exchange, routes_when_due) in [(1, "now", false), (2, "later", true)] {
        let kind = ExchangeKind::Fanout.into();
        let fanout = DeclareExchange { exchange: exchange.into(), kind, routes_when_due, ..Default::default() };
        let declared_with = if has_new_fields { "arguments".into() } else { String::new() };
        let binding =
            Binding { exchange: exchange.into(), destination: "wait".into(), declared_with, ..Default::default() };
        let mut delayed =
            PublishMessage { exchange: exchange.into(), delay_ms: 500, ttl_ms: 100, priority: 5, ..message("retry") };
        (delayed.from_x_delay, delayed.zero_ttl) = (has_new_fields, has_new_fields);
        delayed.content.properties = vec![0, 0];
        delayed.content.headers.insert("x-delay".into(), "500".into());
        let producer = Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let publish = Command::Publish(Publish { messages: vec![delayed], producer }).with_digest();
        commands.extend([Command::DeclareExchange(fanout), Command::Bind(binding), publish]);
    }
    commands
}

/// Applies commands at the command format of Dwell 0.1.0.
fn before_adoption(commands: Vec<Command>) -> (Machine, MemoryStore) {
    let adopt = Batch::encode(START_MS, [Command::adopt_format(FORMAT_V0_1)]);
    let store = apply_all(&[adopt, Batch::encode(START_MS, commands)]);
    (Machine::open(&store).unwrap(), store)
}

#[test]
fn new_fields_have_no_effect_before_adoption() {
    let [old, new] = [false, true].map(|has_new_fields| {
        let (mut machine, mut store) = before_adoption(commands(has_new_fields));
        let rows = [0, 500, 600].map(|after_ms: u64| {
            machine.apply(&mut store, START_MS + after_ms, vec![Command::Release(Release::default())]).unwrap();
            golden::format_rows(&store)
        });
        assert_eq!(machine.command_format_applied(), FORMAT_V0_1);
        let lost = machine.queue("wait").unwrap().totals.dead_letters_lost;
        assert_eq!(lost, 2, "Dwell 0.1.0 neither routes by the message's key nor retains dead letters");
        rows
    });
    assert_eq!(old, new);
}

#[test]
fn an_old_queue_takes_its_amqp_options_from_the_first_redeclaration() {
    for strategy in [DeadLetterStrategy::Unspecified, DeadLetterStrategy::AtLeastOnce, DeadLetterStrategy::AtMostOnce] {
        let (mut machine, mut store) = before_adoption(vec![declare("wait", old_settings())]);
        let other = QueueSettings { amqp: Some(AmqpSettings::default()), ..old_settings() };
        for (command, expected) in [
            (declare("wait", new_settings(strategy)), old_settings()),
            (Command::adopt_current_format(), old_settings()),
            (declare("wait", new_settings(strategy)), new_settings(strategy)),
            (declare("wait", other), new_settings(strategy)),
        ] {
            machine.apply(&mut store, START_MS, vec![command]).unwrap();
            assert_eq!(Machine::open(&store).unwrap().queue("wait").unwrap().settings, expected);
        }
    }
}

#[test]
fn the_first_redeclaration_does_not_undo_an_update() {
    let settings = QueueSettings { message_ttl_ms: 60_000, ..QueueSettings::default() };
    let update = UpdateQueue { queue: "wait".into(), settings, fields: vec!["message_ttl_ms".into()] };
    let (mut machine, mut store) = before_adoption(vec![declare("wait", old_settings()), Command::UpdateQueue(update)]);
    let redeclare = declare("wait", new_settings(DeadLetterStrategy::Unspecified));
    machine.apply(&mut store, START_MS, vec![Command::adopt_current_format(), redeclare]).unwrap();
    let settings = machine.queue("wait").unwrap().settings;
    assert_eq!((settings.message_ttl_ms, settings.amqp.unwrap().zero_ttl), (60_000, false));
}

#[test]
fn retained_dead_letters_are_compatible_and_survive_a_restore() {
    let settings = PolicySettings { messages_max: Some(10), ..PolicySettings::default() };
    let policy = Policy { name: "short".into(), pattern: orders(), settings, ..Policy::default() };
    let configure = vec![grant("other"), Command::SetPolicy(Box::new(policy))];
    check_log("v0.2/amqp", vec![(START_MS, configure), (START_MS + 1, commands(true))]);

    let mut store = golden::rows("v0.2/amqp");
    rebootstrap(&mut store, 8, [1].into(), &[].into()).unwrap();
    let mut machine = Machine::open(&store).unwrap();
    assert_eq!(machine.queue("wait").unwrap().counts.retained, 1);
    machine.apply(&mut store, START_MS + 2, vec![grant("orders")]).unwrap();
    let_two_minutes_pass(&mut machine, &mut store);
    assert_eq!(machine.queue("wait").unwrap().counts, Counts::default());
    assert_eq!(machine.queue("orders").unwrap().counts.ready, 2);
}

#[test]
fn policies_and_the_default_queue_type_are_compatible() {
    let set = |name: &str, operator, messages_max| {
        let settings = PolicySettings { messages_max: Some(messages_max), ..PolicySettings::default() };
        let policy = Policy { name: name.into(), pattern: orders(), operator, settings, ..Policy::default() };
        Command::SetPolicy(Box::new(policy))
    };
    let default_type = Command::SetDefaultQueueType(SetDefaultQueueType { queue_type: QueueType::Quorum.into() });
    let declare = Command::DeclareQueue(DeclareQueue { queue: orders(), ..DeclareQueue::default() });
    let delete = Command::DeletePolicy(DeletePolicy { policy: "short".into(), operator: false });
    let start = vec![default_type, declare, set("short", false, 10), set("cap", true, 100)];
    check_log("v0.2/policies", vec![(START_MS, start), (START_MS + 1, vec![delete])]);
}
