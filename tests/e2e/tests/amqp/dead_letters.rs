//! Dead-letter routing, dead-letter strategies and the `x-death` header.

use lapin::message::Delivery;
use lapin::options::{BasicNackOptions, BasicRejectOptions};

use super::*;

const SHORT_TTL: (&str, AMQPValue) = ("x-message-ttl", AMQPValue::LongInt(100));

/// Asserts the queue, reason and count of each `x-death` entry, newest first.
#[track_caller]
fn assert_deaths(delivery: &Delivery, expected: &[(&str, &str, i64)]) {
    let AMQPValue::FieldArray(deaths) = header_of(delivery, "x-death") else { panic!("{delivery:?}") };
    let actual = deaths.as_slice().iter().map(|death| {
        let AMQPValue::FieldTable(death) = death else { panic!("{death:?}") };
        ["queue", "reason", "count"].map(|name| death.inner()[name].clone())
    });
    let expected =
        expected.iter().map(|&(queue, reason, count)| [text(queue), text(reason), AMQPValue::LongLongInt(count)]);
    assert_eq!(actual.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

/// Waits until `queue` holds `retained` dead letters and no other messages.
async fn until_only_retained(client: &Client, queue: &str, retained: u64) {
    until(&format!("{queue} holds only {retained} retained messages"), async || {
        let counts = client.queue_counts(queue).await.unwrap();
        (counts.scheduled + counts.ready + counts.leased, counts.retained) == (0, retained)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_wait_queue_serves_many_work_queues_through_the_default_exchange() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "wait", &[SHORT_TTL, ("x-dead-letter-exchange", text(""))]).await;
    bind(&channel, "wait", "amq.fanout", "", &[]).await;
    for queue in ["mail", "billing"] {
        declare(&channel, queue, &[]).await;
        assert!(publish_to(&channel, "amq.fanout", queue, "", BasicProperties::default()).await);
        let letter = get_next(&channel, queue).await;
        assert_eq!((letter.exchange.as_str(), letter.routing_key.as_str()), ("", queue));
        assert_deaths(&letter, &[("wait", "expired", 1)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_message_returns_from_a_wait_queue_by_its_routing_key() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "work", &[("x-dead-letter-exchange", text("amq.direct"))]).await;
    declare(&channel, "wait", &[SHORT_TTL, ("x-dead-letter-exchange", text(""))]).await;
    bind(&channel, "wait", "amq.direct", "work", &[]).await;
    assert!(publish(&channel, "work", "", BasicProperties::default()).await);
    let mut delivery = get_next(&channel, "work").await;
    for count in 1..=3 {
        delivery.nack(BasicNackOptions { requeue: false, multiple: false }).await.unwrap();
        delivery = get_next(&channel, "work").await;
        assert_deaths(&delivery, &[("wait", "expired", count), ("work", "rejected", count)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn get_deliveries_are_dead_lettered_in_the_order_of_their_rejection() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "dead", &[]).await;
    declare_dead_lettering(&channel, "work", "dead", &[]).await;
    let bodies: Vec<String> = (0..20).map(|number| number.to_string()).collect();
    for multiple in [true, false] {
        let mut deliveries = Vec::new();
        for body in &bodies {
            assert!(publish(&channel, "work", body, BasicProperties::default()).await);
            deliveries.push(get_next(&channel, "work").await);
        }
        for delivery in &deliveries[if multiple { bodies.len() - 1 } else { 0 }..] {
            delivery.nack(BasicNackOptions { requeue: false, multiple }).await.unwrap();
        }
        assert_eq!(drain_bodies(&channel, "dead").await, bodies, "multiple: {multiple}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_is_dropped_if_its_key_names_no_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "own-key", &[("x-dead-letter-exchange", text(""))]).await;
    declare_dead_lettering(&channel, "empty-key", "", &[]).await;
    // An empty dead-letter key replaces the message's key, which would otherwise lead back to the queue.
    for (queue, key) in [("own-key", "order.created"), ("empty-key", "empty-key")] {
        bind(&channel, queue, "amq.topic", key, &[]).await;
        assert!(publish_to(&channel, "amq.topic", key, "", BasicProperties::default()).await);
        get_next(&channel, queue).await.reject(BasicRejectOptions { requeue: false }).await.unwrap();
        until_only_retained(&cluster.client(), queue, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_at_least_once_keeps_dead_letters_until_they_can_be_routed() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    let cases: [(Option<&str>, &[&str]); 3] =
        [(Some("at-least-once"), &["first", "second"]), (Some("at-most-once"), &[]), (None, &[])];
    for (strategy, kept) in cases {
        let queue = strategy.unwrap_or("default");
        let target = format!("{queue}.target");
        let mut arguments = vec![
            SHORT_TTL,
            ("x-queue-type", text("quorum")),
            ("x-overflow", text("reject-publish")),
            ("x-dead-letter-exchange", text("amq.direct")),
            ("x-dead-letter-routing-key", text(&target)),
        ];
        arguments.extend(strategy.map(|strategy| ("x-dead-letter-strategy", text(strategy))));
        declare(&channel, queue, &arguments).await;
        for body in ["first", "second"] {
            assert!(publish(&channel, queue, body, BasicProperties::default()).await);
        }
        until_only_retained(&client, queue, kept.len() as u64).await;

        declare(&channel, &target, &[]).await;
        bind(&channel, &target, "amq.direct", &target, &[]).await;
        for body in kept {
            let letter = get_next(&channel, &target).await;
            assert_eq!(letter.data, body.as_bytes());
            assert_deaths(&letter, &[(queue, "expired", 1)]);
        }
        until_only_retained(&client, queue, 0).await;
        assert_eq!(ready(&channel, &target).await.unwrap(), 0, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn x_death_counts_continue_when_a_message_is_republished() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "work", &[]).await;
    for queue in ["wait", "other"] {
        declare_dead_lettering(&channel, queue, "work", &[SHORT_TTL]).await;
    }
    let mut properties = BasicProperties::default();
    for count in 1..=3 {
        assert!(publish(&channel, "wait", "", properties).await);
        let letter = get_next(&channel, "work").await;
        assert_deaths(&letter, &[("wait", "expired", count)]);
        properties = letter.properties;
    }
    assert!(publish(&channel, "other", "", properties).await);
    assert_deaths(&get_next(&channel, "work").await, &[("other", "expired", 1), ("wait", "expired", 3)]);
}
