//! Credit, drains and outcomes.

use std::time::Duration;

use dwell_amqp1::codec::descriptor::*;
use dwell_amqp1::codec::value::Value;
use dwell_client::{PublishMessage, QueueSettings, Target};
use dwell_test_support::environment::{now_ms, until};

use crate::fixture::{Fixture, QUEUE};
use crate::raw_client::{Message, terminus};

const FIRST: Value<'_> = Value::Unsigned(0);

#[tokio::test]
async fn a_settlement_leases_nothing_that_the_link_has_no_credit_for() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.fill(10).await;
    let (mut client, link) = fixture.consumer(3).await;
    for _ in 0..3 {
        let received = client.receive().await;
        client.settle(received.id, ACCEPTED, |_| {}).await;
    }
    client.detach(link).await;
    assert_eq!(fixture.client.describe_queue(QUEUE).await.unwrap().totals.unwrap().delivered, 3);

    let (link, _) = client.attach(true, true, &terminus(SOURCE, QUEUE)).await.unwrap();
    client.grant(link, 2).await;
    fixture.until_counts((5, 0, 0)).await;
    client.detach(link).await;
    assert_eq!(fixture.client.describe_queue(QUEUE).await.unwrap().totals.unwrap().delivered, 5);
}

#[tokio::test]
async fn credit_is_a_running_count_and_not_a_limit_on_unsettled_messages() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.fill(3).await;
    let (mut client, link) = fixture.consumer(0).await;
    for body in [b"0", b"1", b"2"] {
        client.grant(link, 1).await;
        assert_eq!(client.receive().await.body(), body);
    }
}

#[tokio::test]
async fn a_drain_sends_what_is_ready_and_leases_nothing_afterward() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let (mut client, link) = fixture.consumer(0).await;
    assert!(client.drain(link, 5).await.is_empty());

    // This is more than the consumer leases at once.
    fixture.fill(700).await;
    assert_eq!(client.drain(link, 1).await.len(), 1);
    assert_eq!(client.drain(link, 1000).await.len(), 699);

    fixture.fill(1).await;
    client.detach(link).await;
    assert_eq!(fixture.client.describe_queue(QUEUE).await.unwrap().totals.unwrap().delivered, 700);
}

#[tokio::test]
async fn each_outcome_has_its_effect() {
    let fixture = Fixture::start(QueueSettings::default().dead_letter_queue("dead")).await;
    fixture.client.declare_queue("dead", QueueSettings::default()).await.unwrap();
    fixture.fill(1).await;
    let (mut client, link) = fixture.consumer(10).await;

    let mut received = client.receive().await;
    // Each row has the outcome, `delivery-failed`, the delay, and the attempts that have failed afterward.
    for (outcome, has_failed, delay_ms, failures) in
        [(RELEASED, false, 0, 1), (MODIFIED, true, 0, 2), (MODIFIED, false, 200, 2), (MODIFIED, true, 200, 3)]
    {
        let due_ms = now_ms() + delay_ms;
        client
            .settle(received.id, outcome, |fields| {
                fields.boolean(has_failed).boolean(false).map(|map| {
                    if delay_ms > 0 {
                        map.symbol("x-opt-delivery-time").timestamp(due_ms.cast_signed());
                    }
                });
            })
            .await;
        received = client.receive().await;
        assert!(now_ms() >= due_ms);
        assert_eq!(received.delivery_count(), Value::Unsigned(failures));
    }

    client.settle(received.id, REJECTED, |_| {}).await;
    client.detach(link).await;
    let dead = client.receiver("dead").await;
    let letter = client.drain(dead, 1).await.remove(0);
    let annotations = letter.section(MESSAGE_ANNOTATIONS).map().unwrap();
    assert_eq!(annotations.get("x-first-death-reason"), Ok(Value::String("rejected")));
    assert!(matches!(annotations.get("x-opt-deaths"), Ok(Value::Array(_))));
}

#[tokio::test]
async fn a_link_that_detaches_uses_no_attempt_of_what_it_has_not_settled() {
    let fixture = Fixture::start(QueueSettings::default().attempts_max(1)).await;
    fixture.fill(1).await;
    for _ in 0..3 {
        let (mut client, link) = fixture.consumer(1).await;
        assert_eq!(client.receive().await.delivery_count(), FIRST);
        client.detach(link).await;
    }

    // JMS stops the link, releases what it has prefetched, and detaches once the rest is acknowledged.
    fixture.fill(1).await;
    let (mut client, link) = fixture.consumer(2).await;
    let handled = client.receive().await;
    let prefetched = client.receive().await;
    client.drain(link, 0).await;
    client.settle(prefetched.id, RELEASED, |_| {}).await;
    fixture.until_counts((1, 0, 1)).await;
    client.settle(handled.id, ACCEPTED, |_| {}).await;
    client.close().await.unwrap();

    // A release that nothing follows is a failure.
    let (mut client, _) = fixture.consumer(1).await;
    let received = client.receive().await;
    assert_eq!(received.delivery_count(), FIRST);
    client.settle(received.id, RELEASED, |_| {}).await;
    fixture.until_counts((0, 0, 0)).await;
}

#[tokio::test]
async fn a_consumer_that_polls_with_drains_uses_attempts() {
    let fixture = Fixture::start(QueueSettings::default().attempts_max(2)).await;
    fixture.fill(1).await;
    let (mut client, link) = fixture.consumer(0).await;
    assert_eq!(client.drain(link, 1).await.len(), 1);

    // The first release cannot be told from that of a closing consumer.
    fixture.fill(1).await;
    for ready in [1, 1, 0] {
        let poison = client.drain(link, 1).await.remove(0);
        client.settle(poison.id, RELEASED, |_| {}).await;
        fixture.until_counts((ready, 0, 1)).await;
    }
}

#[tokio::test]
async fn a_message_whose_retry_delay_is_unusable_waits_until_it_is_rescheduled() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    for (scheduled, name) in [(1, "x-opt-delivery-time"), (2, "x-dwell-calendar"), (3, "x-dwell-dealy")] {
        fixture.fill(1).await;
        let (mut client, link) = fixture.consumer(1).await;
        let received = client.receive().await;
        client.modify(received.id, name, "tomorrow").await;
        client.send(DETACH, |fields| _ = fields.uint(link).boolean(true)).await;

        let (_, description) = client.expect(DETACH).await.outcome(2).unwrap_err();
        assert!(description.contains(name) && description.contains("reschedule"), "{description}");
        fixture.until_counts((0, scheduled, 0)).await;
    }
}

#[tokio::test]
async fn the_refusal_of_one_outcome_does_not_harm_the_links_other_messages() {
    let fixture = Fixture::start(QueueSettings::default().attempts_max(2)).await;
    fixture.fill(3).await;
    let (mut client, link) = fixture.consumer(3).await;
    let refused = client.receive().await;
    let delayed = client.receive().await;
    client.receive().await;

    client.modify(refused.id, "x-delay", "60s").await;
    client.expect(DETACH).await.outcome(2).unwrap_err();
    // This outcome was on its way when the link was detached.
    client.modify(delayed.id, "x-delay", "600000").await;
    client.send(DETACH, |fields| _ = fields.uint(link).boolean(true)).await;

    let bystander = fixture.consumer(1).await.0.receive().await;
    assert_eq!((bystander.body(), bystander.delivery_count()), (&b"2"[..], FIRST));
    assert_eq!(fixture.counts().await.scheduled, 2);
}

#[tokio::test]
async fn no_way_of_leaving_a_detached_link_uses_an_attempt() {
    let fixture = Fixture::start(QueueSettings::default().attempts_max(1)).await;
    for (round, releases) in [(1, true), (2, false)] {
        fixture.fill(2).await;
        let (mut client, _) = fixture.consumer(2).await;
        let refused = client.receive().await;
        let bystander = client.receive().await;
        client.modify(refused.id, "x-delay", "60s").await;
        client.expect(DETACH).await.outcome(2).unwrap_err();

        if releases {
            client.settle(bystander.id, RELEASED, |_| {}).await;
        } else {
            drop(client);
        }
        until("nothing is leased", async || fixture.counts().await.leased == 0).await;
        let counts = fixture.counts().await;
        assert_eq!((counts.ready, counts.scheduled), (1, round));
        fixture.client.receive(QUEUE, 1, Duration::ZERO).await.unwrap()[0].ack().await.unwrap();
    }
}

#[tokio::test]
async fn a_receiver_that_settles_second_learns_whether_each_outcome_was_applied() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let messages = ["a", "b", "c"].map(|id| PublishMessage::new(QUEUE, "").message_id(id));
    fixture.client.publish(messages.to_vec()).await.unwrap();
    let (mut client, link) = fixture.consumer(3).await;
    let [held, revoked, last] = [client.receive().await.id, client.receive().await.id, client.receive().await.id];
    fixture.client.recall(Target::message_id(QUEUE, "b").revoke()).await.unwrap();

    client.propose((held, revoked), ACCEPTED).await;
    assert_eq!(client.settled(held).await, Ok(()));
    assert_eq!(fixture.counts().await.leased, 1);
    assert_eq!(client.settled(revoked).await.unwrap_err().0, "released");

    client.propose((last, last), ACCEPTED).await;
    client.detach(link).await;
    assert_eq!(client.settled(last).await, Ok(()));
}

#[tokio::test]
async fn an_outcome_may_precede_the_last_frame_of_its_delivery() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.client.publish_one(PublishMessage::new(QUEUE, vec![7; 100_000])).await.unwrap();
    let (mut client, link) = fixture.consumer(0).await;
    client.incoming_window = 1;
    client.grant(link, 1).await;

    let id = client.expect(TRANSFER).await.number(1);
    client.settle(id, REJECTED, |_| {}).await;
    fixture.until_counts((0, 0, 0)).await;
}

#[tokio::test]
async fn the_size_limit_of_a_link_applies_to_the_whole_message() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.client.publish_one(PublishMessage::new(QUEUE, "small").header("note", "n".repeat(2000))).await.unwrap();
    let mut client = fixture.connect().await;
    client.message_bytes_max = 1000;
    let link = client.receiver(QUEUE).await;
    client.grant(link, 1).await;

    assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:link:message-size-exceeded");
    assert_eq!(client.buffered_transfers(), 0);
    assert_eq!(fixture.consumer(1).await.0.receive().await.delivery_count(), FIRST);
}

#[tokio::test]
async fn a_lost_connection_uses_an_attempt_but_a_shutdown_does_not() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.fill(1).await;
    fixture.consumer(1).await.0.receive().await;

    let (mut client, _) = fixture.consumer(1).await;
    assert_eq!(client.receive().await.delivery_count(), Value::Unsigned(1));
    fixture.stopping.cancel();
    assert_eq!(client.expect(CLOSE).await.outcome(0).unwrap_err().0, "amqp:connection:forced");

    let received = fixture.client.receive(QUEUE, 1, dwell_test_support::environment::READY_TIMEOUT).await.unwrap();
    assert_eq!(received[0].attempt, 2);
}

#[tokio::test]
async fn a_message_waits_for_the_window_of_its_session() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let body = vec![7; 100_000];
    fixture.client.publish_one(PublishMessage::new(QUEUE, body.clone())).await.unwrap();

    let mut client = fixture.connect().await;
    let link = client.receiver(QUEUE).await;
    client.incoming_window = 1;
    client.grant(link, 1).await;
    client.expect(TRANSFER).await;
    client.incoming_window = 0;
    client.count_frame();
    client.grant_and_wait(link, 1).await;
    assert_eq!(client.buffered_transfers(), 0);

    client.incoming_window = 100;
    client.grant(link, 1).await;
    assert!(client.receive().await.message.ends_with(&body[..50_000]));
}

#[tokio::test]
async fn deleting_a_queue_detaches_its_links_and_a_temporary_queue_ends_with_its_link() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let (mut client, link) = fixture.consumer(0).await;
    client.grant_and_wait(link, 1).await;
    fixture.client.delete_queue(QUEUE, false, false).await.unwrap();
    assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:resource-deleted");

    let dynamic = crate::raw_client::encode(|it| {
        _ = it.descriptor(TARGET).list(|it| _ = it.encoded(4, &[0x40; 4]).boolean(true))
    });
    let (link, _) = client.attach(false, false, &dynamic).await.unwrap();
    client.publish(link, &Message::default().encode()).await.unwrap();
    client.detach(link).await;
    until("no queue is left", async || fixture.client.list_queues("").await.unwrap().is_empty()).await;
}
