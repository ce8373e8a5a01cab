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
