//! Tests that schedules and deferred routing obey the storage limits.

use bytes::Bytes;
use dwell_machine::*;

use crate::limits::fixture::{Fixture, published, schedule};

const CRITICAL: StorageLimits =
    StorageLimits { is_at_watermark: true, is_disk_critical: true, messages_max: 0, bytes_max: 0 };
/// A body size at which four copies use up the allowance for routing.
const BODY_BYTES: usize = limits::CRITICAL_COPY_BYTES_MAX as usize / 4;

fn with_body(mut message: PublishMessage, bytes: usize) -> PublishMessage {
    message.content.body = Bytes::from(vec![0; bytes]);
    message
}

/// Returns a fixture with a schedule that publishes 1,000 bytes to `q` every second.
fn every_second(limits: StorageLimits) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    fixture.run(Command::SetStorageLimits(limits));
    let pattern = Pattern::Interval(Interval { every_ms: 1000, anchor_ms: 0 });
    fixture.run(schedule("s", with_body(published("", "q"), 1000), &pattern));
    fixture
}

/// Restarts the machine at `at_ms`, runs everything that is due, and returns the number of ready messages in `q`.
fn due_at(fixture: &mut Fixture, at_ms: u64) -> u64 {
    fixture.machine = Machine::open(&fixture.store).unwrap();
    fixture.at_ms = at_ms;
    fixture.release_all("q");
    fixture.ready("q")
}

#[test]
fn firings_wait_at_a_watermark_and_then_follow_the_misfire_policy() {
    let mut fixture = every_second(StorageLimits { is_at_watermark: true, ..StorageLimits::default() });
    fixture.publish(PublishMessage { delay_ms: 5000, ..published("", "q") }, 1);
    assert_eq!(due_at(&mut fixture, 100_500), 1, "only the delayed message is released");
    fixture.run(Command::FireSchedules(FireSchedules { turn: 0 }));
    assert_eq!((fixture.machine.schedules_pending(), fixture.machine.next_wake_ms()), (1, None));
    fixture.run(Command::SetStorageLimits(StorageLimits::default()));
    assert_eq!(due_at(&mut fixture, 100_600), 1 + 60, "older due times are missed");
}

#[test]
fn firings_stop_at_a_quota_and_resume_when_messages_leave() {
    let none = StorageLimits::default();
    for limits in [StorageLimits { messages_max: 3, ..none }, StorageLimits { bytes_max: 3000, ..none }] {
        let mut fixture = every_second(limits);
        assert_eq!(due_at(&mut fixture, 30_500), 3);
        fixture.run(Command::DeleteQueue(DeleteQueue { queue: "q".into(), ..Default::default() }));
        fixture.declare("q", QueueSettings::default());
        assert_eq!(fixture.machine.usage(), Usage { queues: 1, messages: 0, bytes: 0 });
        assert_eq!(due_at(&mut fixture, 30_600), 3);
        assert_eq!(fixture.machine.usage(), Machine::open(&fixture.store).unwrap().usage());
        assert_eq!(fixture.machine.schedule("s", 0).unwrap().fired, 6);
    }
}

/// Returns a fixture whose delayed exchange `later` holds six large messages for `q`.
fn with_delayed_backlog(delay_ms: u64) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    let exchange = "later".into();
    let kind = ExchangeKind::Fanout.into();
    fixture.run(Command::DeclareExchange(DeclareExchange {
        exchange,
        kind,
        routes_when_due: true,
        ..Default::default()
    }));
    fixture.bind("later", "q", "");
    // Routing copies the header, but not the body.
    let mut message = with_body(PublishMessage { delay_ms, ..published("later", "") }, BODY_BYTES);
    message.content.headers.insert("padding".into(), "x".repeat(BODY_BYTES));
    fixture.publish(message, 6);
    fixture
}

#[test]
fn a_delayed_exchange_waits_while_the_disk_is_critically_low() {
    let mut fixture = with_delayed_backlog(10);
    fixture.publish(PublishMessage { delay_ms: 20, ttl_ms: 50, ..published("later", "") }, 1);
    fixture.publish(PublishMessage { delay_ms: 30, ..published("", "q") }, 1);
    fixture.run(Command::SetStorageLimits(CRITICAL));
    for at_ms in [100, 200] {
        assert_eq!(due_at(&mut fixture, at_ms), 4 + 1);
        let holding = fixture.machine.queue("later@delayed").unwrap();
        assert_eq!((holding.counts.scheduled, holding.totals.expired), (3, 0));
    }
    assert!(fixture.machine.is_routing_paused());
    // The leader renews the allowance although the disk is still critically low.
    fixture.run(Command::SetStorageLimits(CRITICAL));
    fixture.release_all("q");
    assert_eq!(fixture.ready("q"), 6 + 1 + 1);
}

#[test]
fn a_low_disk_is_the_obstacle_of_a_holding_queue_until_routing_resumes() {
    let mut fixture = with_delayed_backlog(10);
    for (limits, expected) in [(CRITICAL, Some(Obstacle::LowDisk)), (StorageLimits::default(), None)] {
        fixture.run(Command::SetStorageLimits(limits));
        due_at(&mut fixture, 100);
        let vitals = fixture.machine.vitals(&fixture.store, "later@delayed").unwrap().unwrap();
        assert_eq!(vitals.waiting_since_ms.is_some(), expected.is_some());
        assert_eq!(vitals.obstacle, expected);
    }
}

#[test]
fn rescheduling_a_delayed_backlog_does_not_bypass_the_pause() {
    let mut fixture = with_delayed_backlog(1_000_000);
    fixture.run(Command::SetStorageLimits(CRITICAL));
    // The second round reschedules the messages that are overdue.
    for (at_ms, waiting) in [(100, 6), (200, 2)] {
        let queue = "later@delayed".into();
        let mutation = Some(Mutation::Reschedule(Reschedule::default()));
        let reply = fixture.run(Command::MutateMatching(MutateMatching { queue, mutation, ..Default::default() }));
        assert!(
            matches!(&reply, Reply::MutatedMatching { counts, next: None, .. } if counts.mutated == waiting),
            "{reply:?}"
        );
        assert_eq!(due_at(&mut fixture, at_ms), 4);
    }
    fixture.run(Command::SetStorageLimits(StorageLimits::default()));
    assert_eq!(due_at(&mut fixture, 300), 6);
}

/// Returns a fixture with a critically low disk, in which six large messages expire from `source` to `q`.
fn with_expiring_backlog(settings: QueueSettings) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.declare("q", QueueSettings::default());
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("q".into()) });
    let amqp = Some(AmqpSettings::default());
    fixture.declare("source", QueueSettings { message_ttl_ms: 10, dead_letter, amqp, ..settings });
    fixture.publish(with_body(published("", "source"), BODY_BYTES), 6);
    fixture.run(Command::SetStorageLimits(CRITICAL));
    fixture
}

#[test]
fn dead_letters_are_retained_while_the_disk_is_critically_low() {
    let mut fixture =
        with_expiring_backlog(QueueSettings { idle_ttl_ms: 150, idle_discards: true, ..QueueSettings::default() });
    assert_eq!(due_at(&mut fixture, 100), 4);
    fixture.declare("other", QueueSettings::default());
    assert_eq!((due_at(&mut fixture, 200), fixture.machine.queue("source").unwrap().counts.retained), (4, 2));
    fixture.run(Command::SetStorageLimits(StorageLimits::default()));
    assert_eq!(due_at(&mut fixture, 2000), 6, "the idle timer fires before the scan, and must wait for it");
    assert_eq!(due_at(&mut fixture, 4000), 6);
    assert!(fixture.machine.queue("source").is_none());
}

#[test]
fn an_auto_delete_queue_does_not_wait_for_disk_space() {
    let mut fixture = with_expiring_backlog(QueueSettings { auto_delete: true, ..QueueSettings::default() });
    assert_eq!(due_at(&mut fixture, 100), 6);
}
