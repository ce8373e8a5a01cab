//! Tests that a full queue evicts messages only for a publish that it accepts.

use dwell_machine::*;

use crate::limits::fixture::{Fixture, published};

fn evicting(bytes_max: u64) -> QueueSettings {
    QueueSettings { bytes_max, overflow: Overflow::DropHead.into(), ..QueueSettings::default() }
}

fn sized(bytes: usize) -> PublishMessage {
    PublishMessage { content: Content { body: vec![0; bytes].into(), ..Content::default() }, ..published("", "q") }
}

fn is_accepted(fixture: &mut Fixture, message: PublishMessage) -> bool {
    let Reply::Published { results, .. } = fixture.publish(message, 1) else { panic!("the publish failed") };
    !matches!(results[0], PublishResult::Rejected { .. })
}

#[test]
fn a_rejected_publish_evicts_nothing() {
    let cannot_be_evicted =
        [PublishMessage { delay_ms: 1000, ..sized(80) }, PublishMessage { priority: 9, ..sized(80) }];
    for message in cannot_be_evicted {
        let mut fixture = Fixture::new();
        fixture.declare("q", evicting(100));
        fixture.publish(message, 1);
        fixture.publish(sized(5), 4);
        assert!(!is_accepted(&mut fixture, sized(21)));
        assert_eq!(fixture.machine.queue("q").unwrap().totals.overflowed, 0);
        assert!(is_accepted(&mut fixture, sized(20)));
        assert_eq!(fixture.machine.queue("q").unwrap().totals.overflowed, 4);
    }
}

#[test]
fn a_publish_that_needs_too_many_evictions_evicts_nothing() {
    for (group, round_robin) in [("", false), ("one", false), ("one", true)] {
        let mut fixture = Fixture::new();
        fixture.declare("q", QueueSettings { round_robin, ..evicting(100) });
        fixture.publish(PublishMessage { group: group.into(), ..sized(1) }, 100);
        assert!(!is_accepted(&mut fixture, sized(limits::OVERFLOW_STEP_MAX + 1)));
        assert_eq!(fixture.ready("q"), 100);
        assert!(is_accepted(&mut fixture, sized(limits::OVERFLOW_STEP_MAX)));
        assert_eq!(fixture.machine.queue("q").unwrap().counts.bytes, 100);
    }
}

#[test]
fn a_queue_that_cannot_evict_enough_protects_the_other_destinations() {
    let mut fixture = Fixture::new();
    fixture.exchange("all", ExchangeKind::Fanout);
    for queue in ["sibling", "q"] {
        fixture.declare(queue, evicting(100));
        fixture.bind("all", queue, "");
    }
    let to_all = |bytes| PublishMessage { exchange: "all".into(), ..sized(bytes) };
    fixture.publish(PublishMessage { routing_key: "sibling".into(), ..sized(80) }, 1);
    fixture.publish(PublishMessage { delay_ms: 1000, ..sized(80) }, 1);
    fixture.publish(to_all(20), 1);
    assert!(!is_accepted(&mut fixture, to_all(21)));
    assert_eq!((fixture.ready("sibling"), fixture.ready("q")), (2, 1));
}

#[test]
fn a_queue_over_a_lowered_limit_accepts_publishes_and_shrinks() {
    let mut fixture = Fixture::new();
    fixture.declare("q", evicting(1000));
    fixture.publish(sized(1), 100);
    let update = UpdateQueue { queue: "q".into(), settings: evicting(10), fields: vec!["bytes_max".into()] };
    fixture.run(Command::UpdateQueue(update));
    for ready in [101 - limits::OVERFLOW_STEP_MAX as u64, 10] {
        assert!(is_accepted(&mut fixture, sized(1)));
        assert_eq!(fixture.ready("q"), ready);
    }
}

#[test]
fn a_request_previews_a_bounded_number_of_evictions() {
    let mut fixture = Fixture::new();
    fixture.declare("q", evicting(100));
    fixture.publish(sized(1), 100);
    let mut messages = vec![sized(limits::OVERFLOW_STEP_MAX + 1); limits::LONG_PREVIEWS_MAX];
    messages.extend([sized(limits::FEW_EVICTIONS + 1), sized(limits::FEW_EVICTIONS)]);
    fixture.run(Command::Publish(Publish { messages, producer: None }));
    let totals = fixture.machine.queue("q").unwrap().totals;
    assert_eq!(
        (totals.refused, totals.overflowed),
        (limits::LONG_PREVIEWS_MAX as u64 + 1, limits::FEW_EVICTIONS as u64)
    );
    assert!(is_accepted(&mut fixture, sized(limits::OVERFLOW_STEP_MAX)), "the next request has its own allowance");
}

#[test]
fn the_lowest_priority_is_evicted_from_the_back_of_a_busy_group() {
    let mut fixture = Fixture::new();
    fixture.declare("q", evicting(173));
    let message = |group: &str, priority, bytes| PublishMessage { group: group.into(), priority, ..sized(bytes) };
    fixture.publish(message("g", 5, 1), 2);
    let receive = Receive { queue: "q".into(), messages_max: 1, lease_timeout_ms: 60_000, bytes_max: 0 };
    let Reply::Received { deliveries, .. } = fixture.run(Command::Receive(receive)) else {
        panic!("the receive failed")
    };
    let settings = QueueSettings { group_concurrency_max: 2, ..QueueSettings::default() };
    let fields = vec!["group_concurrency_max".into()];
    fixture.run(Command::UpdateQueue(UpdateQueue { queue: "q".into(), settings, fields }));
    let leases = vec![Lease { sequence: deliveries[0].sequence, token: deliveries[0].token }];
    fixture.run(Command::Nack(Nack { queue: "q".into(), leases, delay_ms: 1, ..Nack::default() }));
    fixture.release_all("q");
    fixture.publish(message("", 5, 1), 70);
    fixture.publish(message("g", 5, 1), 1);
    fixture.publish(message("g", 0, 100), 1);
    assert!(is_accepted(&mut fixture, message("", 5, 100)));
    assert_eq!(fixture.machine.queue("q").unwrap().totals.overflowed, 1);
}
