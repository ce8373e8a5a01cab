//! Prefetch limits, requeuing, consumer timeouts and transactional acknowledgements.

use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use futures::StreamExt as _;
use lapin::message::Delivery;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicNackOptions, BasicQosOptions, BasicRecoverOptions,
    ExchangeDeclareOptions,
};
use lapin::types::AMQPValue;
use lapin::{BasicProperties, Channel, Connection, Consumer, ExchangeKind};

use super::{channel_of, consume, declare, follower_channel, ready, table, text};

const REQUEUE: BasicNackOptions = BasicNackOptions { requeue: true, multiple: false };

/// Starts one node, and opens a channel without publisher confirms.
async fn start() -> (TestCluster, Connection, Channel) {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, _) = channel_of(&cluster.nodes()[0]).await;
    let channel = connection.create_channel().await.unwrap();
    (cluster, connection, channel)
}

/// Publishes `count` messages without waiting for confirms. Returns the number of ready messages afterward.
async fn fill(channel: &Channel, queue: &str, count: usize) -> u32 {
    for _ in 0..count {
        let sent = channel.basic_publish("".into(), queue.into(), Default::default(), b"", BasicProperties::default());
        drop(sent.await.unwrap());
    }
    ready(channel, queue).await.unwrap()
}

/// Receives `count` first deliveries and returns the last one.
async fn receive(consumer: &mut Consumer, count: usize) -> Delivery {
    let mut last = None;
    for _ in 0..count {
        let delivery = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap();
        assert!(!delivery.redelivered);
        last = Some(delivery);
    }
    last.unwrap()
}

async fn get(channel: &Channel, queue: &str) -> Delivery {
    channel.basic_get(queue.into(), Default::default()).await.unwrap().unwrap().delivery
}

fn delivery_count(delivery: &Delivery) -> Option<AMQPValue> {
    delivery.properties.headers().as_ref()?.inner().get("x-delivery-count").cloned()
}

fn no_ack() -> BasicConsumeOptions {
    BasicConsumeOptions { no_ack: true, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_unacknowledged_backlog_survives_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, _) = follower_channel(&cluster).await;
    let channel = connection.create_channel().await.unwrap();
    let consuming = connection.create_channel().await.unwrap();
    declare(&channel, "jobs", &[]).await;
    fill(&channel, "jobs", 21_000).await;
    let mut consumer = consume(&consuming, "jobs", Default::default()).await;
    let middle = receive(&mut consumer, 10_500).await;
    receive(&mut consumer, 10_500).await;

    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    fill(&channel, "jobs", 1).await;
    receive(&mut consumer, 1).await;
    middle.ack(BasicAckOptions { multiple: true }).await.unwrap();
    ready(&consuming, "jobs").await.unwrap();
    consuming.close(200, "".into()).await.unwrap();
    assert_eq!(ready(&channel, "jobs").await.unwrap(), 10_501);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nack_recover_and_channel_close_count_toward_the_delivery_limit() {
    let (_cluster, connection, channel) = start().await;
    declare(&channel, "parked", &[]).await;
    let arguments = [
        ("x-queue-type", text("quorum")),
        ("x-delivery-limit", AMQPValue::LongInt(2)),
        ("x-dead-letter-exchange", text("")),
        ("x-dead-letter-routing-key", text("parked")),
    ];
    declare(&channel, "work", &arguments).await;
    fill(&channel, "work", 1).await;
    let worker = connection.create_channel().await.unwrap();
    let first = get(&worker, "work").await;
    assert_eq!(delivery_count(&first), None);
    first.nack(REQUEUE).await.unwrap();
    assert_eq!(delivery_count(&get(&worker, "work").await), Some(AMQPValue::LongLongInt(1)));
    worker.basic_recover(BasicRecoverOptions { requeue: true }).await.unwrap();
    assert_eq!(delivery_count(&get(&worker, "work").await), Some(AMQPValue::LongLongInt(2)));
    worker.close(200, "".into()).await.unwrap();
    assert_eq!(ready(&channel, "parked").await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_classic_single_active_consumer_queue_allows_get_and_sets_no_delivery_count() {
    let (_cluster, _connection, channel) = start().await;
    declare(&channel, "work", &[("x-single-active-consumer", AMQPValue::Boolean(true))]).await;
    fill(&channel, "work", 1).await;
    get(&channel, "work").await.nack(REQUEUE).await.unwrap();
    let again = get(&channel, "work").await;
    assert_eq!((again.redelivered, delivery_count(&again)), (true, None));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_used_up_global_prefetch_blocks_all_consumers_until_the_ack_commits() {
    let (_cluster, connection, channel) = start().await;
    for (held, waiting, options) in [("a", "b", BasicConsumeOptions::default()), ("c", "d", no_ack())] {
        for queue in [held, waiting] {
            declare(&channel, queue, &[]).await;
            fill(&channel, queue, 1).await;
        }
        let worker = connection.create_channel().await.unwrap();
        worker.basic_qos(1, BasicQosOptions { global: true }).await.unwrap();
        worker.tx_select().await.unwrap();
        let mut first = consume(&worker, held, Default::default()).await;
        receive(&mut first, 1).await.ack(Default::default()).await.unwrap();
        let mut second = consume(&worker, waiting, options).await;
        assert_eq!(ready(&worker, waiting).await.unwrap(), 1);
        worker.tx_commit().await.unwrap();
        receive(&mut second, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_publish_error_precedes_the_reply_to_a_later_method() {
    let (_cluster, _connection, channel) = start().await;
    let internal = ExchangeDeclareOptions { internal: true, ..Default::default() };
    channel.exchange_declare("inner".into(), ExchangeKind::Fanout, internal, table(&[])).await.unwrap();
    drop(channel.basic_publish("inner".into(), "".into(), Default::default(), b"", BasicProperties::default()).await);
    assert!(channel.basic_qos(1, Default::default()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_timeout_closes_the_channel() {
    let (_cluster, connection, channel) = start().await;
    let timeout = [("x-consumer-timeout", AMQPValue::LongInt(100))];
    let set = &timeout[..];
    let unset = &timeout[..0];
    for (queue, of_queue, of_consumer) in [("a", set, unset), ("b", unset, set)] {
        declare(&channel, queue, of_queue).await;
        let worker = connection.create_channel().await.unwrap();
        let _consumer =
            worker.basic_consume(queue.into(), "".into(), Default::default(), table(of_consumer)).await.unwrap();
        fill(&channel, queue, 1).await;
        until("the channel is closed", async || !worker.status().connected()).await;
        assert_eq!(ready(&channel, queue).await.unwrap(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_cannot_be_atomic_changes_nothing() {
    let (cluster, connection, channel) = start().await;
    let client = cluster.client();
    declare(&channel, "work", &[]).await;
    declare(&channel, "results", &[]).await;
    fill(&channel, "work", 10_001).await;
    let worker = connection.create_channel().await.unwrap();
    worker.tx_select().await.unwrap();
    let mut consumer = consume(&worker, "work", Default::default()).await;
    receive(&mut consumer, 10_001).await.ack(BasicAckOptions { multiple: true }).await.unwrap();
    fill(&worker, "results", 1).await;
    let refused = worker.tx_commit().await.unwrap_err();
    assert!(refused.to_string().contains("got 10001 from 1"), "{refused}");
    until("the deliveries are requeued", async || client.queue_counts("work").await.unwrap().ready == 10_001).await;
    assert_eq!(ready(&channel, "results").await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_skips_acks_for_deleted_queues() {
    let (cluster, connection, channel) = start().await;
    let worker = connection.create_channel().await.unwrap();
    worker.tx_select().await.unwrap();
    for queue in ["replaced", "deleted", "kept"] {
        declare(&channel, queue, &[]).await;
        fill(&channel, queue, 1).await;
        get(&worker, queue).await.ack(Default::default()).await.unwrap();
    }
    for queue in ["replaced", "deleted"] {
        channel.queue_delete(queue.into(), Default::default()).await.unwrap();
    }
    declare(&channel, "replaced", &[]).await;
    fill(&worker, "kept", 2).await;
    worker.tx_commit().await.unwrap();
    let counts = cluster.client().queue_counts("kept").await.unwrap();
    assert_eq!((counts.ready, counts.leased), (2, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_consumer_receives_a_burst_that_the_queue_could_not_hold() {
    let (_cluster, _connection, channel) = start().await;
    // The prefetch limit must not apply to the consumer with automatic acknowledgement.
    let cases = [("x-max-length", 1, 0, BasicConsumeOptions::default()), ("x-message-ttl", 0, 1, no_ack())];
    for (argument, value, prefetch, options) in cases {
        declare(&channel, argument, &[(argument, AMQPValue::LongInt(value))]).await;
        channel.basic_qos(prefetch, Default::default()).await.unwrap();
        let mut consumer = consume(&channel, argument, options).await;
        fill(&channel, argument, 1000).await;
        receive(&mut consumer, 1000).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_share_a_stream_are_listed_with_their_own_tags_and_addresses() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_first, one) = follower_channel(&cluster).await;
    let (_second, other) = follower_channel(&cluster).await;
    declare(&one, "jobs", &[]).await;
    let consumers = [consume(&one, "jobs", no_ack()).await, consume(&other, "jobs", no_ack()).await];

    let listed = cluster.client().list_consumers("jobs").await.unwrap();
    assert_ne!(listed[0].address, listed[1].address);
    for (listed, consumer) in listed.iter().zip(&consumers) {
        assert_eq!(listed.worker, consumer.tag().as_str());
        assert!(listed.address.parse::<std::net::SocketAddr>().is_ok(), "{listed:?}");
    }

    let mut connections = Vec::new();
    for member in cluster.client().discover().await.unwrap().members {
        connections.extend(cluster.client().list_connections(&member.client_address).await.unwrap());
    }
    let connection = connections.iter().find(|connection| connection.address == listed[0].address).unwrap();
    assert_eq!(connection.namespace, "default");
    assert_eq!(connection.client_name, "lapin");
}
