//! Tests that a large topology costs no message its copies.

use dwell_machine::*;

use super::fixture::{Fixture, published};

fn between(exchange: &str, destination: &str) -> Binding {
    let destination_kind = DestinationKind::Exchange.into();
    Binding { exchange: exchange.into(), destination: destination.into(), destination_kind, ..Binding::default() }
}

#[test]
fn a_message_reaches_the_queues_behind_hundreds_of_exchanges() {
    let mut fixture = Fixture::new();
    fixture.fanout("hub", 0);
    let exchanges: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    for exchange in &exchanges {
        fixture.fanout(exchange, 1);
        fixture.run(Command::Bind(between("hub", exchange)));
    }
    fixture.publish(published("hub", ""), 1);
    assert!(exchanges.iter().all(|exchange| fixture.ready(&format!("{exchange}-0")) == 1));
}

#[test]
fn a_stored_message_that_exceeds_a_routing_limit_is_retained_until_it_fits() {
    let mut fixture = Fixture::new();
    let exchange = "later".to_owned();
    let kind = ExchangeKind::Fanout.into();
    let dead_letter = Some(DeadLetter { exchange: exchange.clone(), routing_key: None });
    let mut expiring = QueueSettings { dead_letter, message_ttl_ms: 1, ..Default::default() };
    expiring.set_dead_letter_strategy(DeadLetterStrategy::AtMostOnce);
    fixture.run(Command::DeclareExchange(DeclareExchange {
        exchange,
        kind,
        routes_when_due: true,
        ..Default::default()
    }));
    fixture.declare("expiring", expiring);
    fixture.declare("work", QueueSettings::default());
    fixture.bind("later", "work", "");
    fixture.publish(published("", "expiring"), 1);
    fixture.publish(PublishMessage { delay_ms: 1, ..published("later", "") }, 1);

    fixture.fanout("wide", limits::TARGETS_MAX);
    fixture.run(Command::Bind(between("later", "wide")));
    fixture.release_all("work");
    let retained = ["expiring", "later@delayed"].map(|queue| fixture.machine.queue(queue).unwrap().counts.retained);
    assert_eq!(retained, [1, 1]);

    fixture.run(Command::Unbind(Unbind { binding: between("later", "wide") }));
    fixture.release_all("work");
    assert_eq!(fixture.ready("work"), 2);
}
