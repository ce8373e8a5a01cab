//! Lease timeouts and delivery counts.

use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, Consumer, PublishMessage, PublisherOptions, QueueSettings};
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::{AckRequest, Attach, DetachConsumer};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_test_support::raw::{RawClient, to_lease};

const QUEUE: &str = "work";

async fn cluster_with(settings: QueueSettings, messages: u64) -> (TestCluster, Client) {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, settings).await.unwrap();
    let publisher = client.publisher(PublisherOptions::default());
    for number in 0..messages {
        publisher.publish(vec![PublishMessage::new(QUEUE, number.to_string())]).await.unwrap().await.unwrap();
    }
    (cluster, client)
}

async fn consume(client: &Client, credit: u32) -> Consumer {
    client.consume(QUEUE, ConsumeOptions::default().credit(credit)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_consumer_keeps_prefetched_leases() {
    const MESSAGES: u64 = 8;
    const LEASE_TIMEOUT: Duration = Duration::from_millis(200);
    let settings = QueueSettings::default().lease_timeout(LEASE_TIMEOUT).attempts_max(3);
    let (_cluster, client) = cluster_with(settings, MESSAGES).await;
    let mut consumer = consume(&client, MESSAGES as u32).await;
    for number in 0..MESSAGES {
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!((&delivery.message.body[..], delivery.attempt), (number.to_string().as_bytes(), 1));
        assert_eq!(delivery.lease_deadline_ms, 0, "the lease should last as long as the stream");
        // Hold the prefetched messages for longer than the lease timeout that applies to `receive` calls.
        tokio::time::sleep(LEASE_TIMEOUT).await;
        delivery.ack().await.unwrap();
    }
    let queue = client.describe_queue(QUEUE).await.unwrap();
    let totals = queue.totals.unwrap();
    assert_eq!((totals.delivered, totals.acknowledged, totals.returned), (MESSAGES, MESSAGES, 0), "{totals:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_timeout_bounds_consumer_leases() {
    let settings = QueueSettings::default().work_timeout(Duration::from_millis(300));
    let (_cluster, client) = cluster_with(settings, 0).await;
    let mut slow = consume(&client, 1).await;
    let sequence = client.publish_one(PublishMessage::new(QUEUE, "long work")).await.unwrap().handle.sequence;
    let held = slow.next().await.unwrap().unwrap();
    held.cancelled().await;
    assert!(matches!(held.ack().await, Err(dwell_client::Error::LeaseLost)));
    // Raise the work timeout so that the next lease lasts long enough, even on a slow machine.
    client.update_queue(QUEUE, QueueSettings::default().work_timeout(READY_TIMEOUT)).await.unwrap();
    let mut heir = consume(&client, 1).await;
    let inherited = heir.next().await.unwrap().unwrap();
    assert_eq!(inherited.handle.sequence, sequence);
    assert!(inherited.attempt > held.attempt);
    inherited.ack().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_stream_raises_delivery_counts_and_a_clean_close_does_not() {
    const MESSAGES: u64 = 20;
    let (cluster, client) = cluster_with(QueueSettings::default().attempts_max(4), MESSAGES).await;
    // Close the consumer more times than the delivery limit allows.
    for _ in 0..5 {
        let mut consumer = consume(&client, 100).await;
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!(delivery.attempt, 1, "a clean close should not count as an attempt");
        consumer.close().await.unwrap();
    }
    let counts = client.queue_counts(QUEUE).await.unwrap();
    assert_eq!((counts.ready, counts.leased), (MESSAGES, 0));

    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let attach = Attach { queue: QUEUE.into(), credit: 100, session_timeout_ms: 100, ..Default::default() };
    let mut raw = RawClient::connect(&address).await.unwrap();
    let mut leaving = raw.attach(attach.clone()).await.unwrap();
    leaving.take(MESSAGES as usize).await.unwrap();
    leaving.send(Request::Detach(DetachConsumer {})).await.unwrap();
    let all_ready = async || {
        let counts = client.queue_counts(QUEUE).await.unwrap();
        (counts.ready, counts.leased) == (MESSAGES, 0)
    };
    until("the detached consumer's messages are requeued", all_ready).await;

    let mut breaking = raw.attach(attach).await.unwrap();
    let taken = breaking.take(MESSAGES as usize).await.unwrap();
    assert!(taken.iter().all(|delivery| delivery.attempt == 1), "{taken:?}");
    raw.break_connection().unwrap();
    let mut heir = consume(&client, 100).await;
    for _ in 0..MESSAGES {
        let delivery = heir.next().await.unwrap().unwrap();
        assert_eq!(delivery.attempt, 2, "a broken stream should count as an attempt");
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_poison_message_is_dead_lettered() {
    const MESSAGES: u64 = 10;
    const POISON: &[u8] = b"4";
    const ATTEMPTS_MAX: u64 = 3;
    let settings = QueueSettings::default().attempts_max(ATTEMPTS_MAX as u32).dead_letter_queue("letters");
    let (cluster, client) = cluster_with(settings, MESSAGES).await;
    client.declare_queue("letters", QueueSettings::default()).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let attach = Attach { queue: QUEUE.into(), credit: 10, session_timeout_ms: 100, ..Default::default() };
    let mut deaths = 0;
    let mut done = 0;
    // The poison message is only requeued when the crashed consumer's session expires. By then, all other messages may
    // have been acknowledged, so check both conditions.
    while done < MESSAGES - 1 || deaths < ATTEMPTS_MAX {
        let mut raw = RawClient::connect(&address).await.unwrap();
        let mut consumer = raw.attach(attach.clone()).await.unwrap();
        // The first consumer receives all messages at once, so the server cannot tell which one crashed the consumer.
        // After that crash, the server delivers the messages one at a time.
        let mut dies = false;
        while !dies && (done < MESSAGES - 1 || deaths < ATTEMPTS_MAX) {
            for delivery in consumer.take(if deaths == 0 { MESSAGES as usize } else { 1 }).await.unwrap() {
                dies = delivery.message.as_ref().unwrap().body == POISON;
                if dies {
                    break;
                }
                let ack = AckRequest { queue: QUEUE.into(), leases: vec![to_lease(&delivery)] };
                assert_eq!(raw.messages.ack(ack).await.unwrap().into_inner().lost, []);
                done += 1;
            }
        }
        deaths += u64::from(dies);
        raw.break_connection().unwrap();
    }
    assert_eq!(deaths, ATTEMPTS_MAX, "expected one crash per allowed attempt");
    let letters = client.receive("letters", 10, READY_TIMEOUT).await.unwrap();
    assert_eq!(letters.iter().map(|letter| &letter.message.body[..]).collect::<Vec<_>>(), [POISON]);
    assert_eq!(client.queue_counts(QUEUE).await.unwrap(), Default::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poison_message_exhausts_its_attempts_across_consumer_restarts() {
    let (cluster, client) =
        cluster_with(QueueSettings::default().attempts_max(2).dead_letter_queue("letters"), 2).await;
    client.declare_queue("letters", QueueSettings::default()).await.unwrap();
    let address = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().client_address();
    let consumer_id = "worker-0".to_owned();
    let session_timeout_ms = 3_600_000;
    let attach = Attach { queue: QUEUE.into(), consumer_id, credit: 1, session_timeout_ms, ..Default::default() };
    let restarts = async {
        loop {
            let mut raw = RawClient::connect(&address).await.unwrap();
            let mut consumer = raw.attach(attach.clone()).await.unwrap();
            if consumer.take(1).await.unwrap()[0].message.as_ref().unwrap().body != b"0"[..] {
                return;
            }
            raw.break_connection().unwrap();
            // Give the server time to detect the disconnect. If the consumer reconnected sooner, the server would not
            // count a failed delivery attempt, and the test would need an extra iteration.
            client.queue_counts(QUEUE).await.unwrap();
        }
    };
    tokio::time::timeout(READY_TIMEOUT, restarts).await.expect("the poison message should run out of attempts");
    let letters = client.receive("letters", 10, READY_TIMEOUT).await.unwrap();
    assert_eq!(letters.iter().map(|letter| &letter.message.body[..]).collect::<Vec<_>>(), [b"0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_does_not_raise_delivery_counts() {
    const MESSAGES: u64 = 5;
    let (cluster, client) = cluster_with(QueueSettings::default().attempts_max(1), MESSAGES).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let attach = Attach { queue: QUEUE.into(), credit: 10, session_timeout_ms: 100, ..Default::default() };
    let mut raw = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    let mut consumer = raw.attach(attach).await.unwrap();
    consumer.take(MESSAGES as usize).await.unwrap();
    cluster.node(leader).unwrap().kill().await.unwrap();
    let mut heir = consume(&client, 10).await;
    for _ in 0..MESSAGES {
        let delivery = heir.next().await.unwrap().unwrap();
        assert_eq!((delivery.attempt, delivery.requeued_count), (1, 1));
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lowered_credit_is_honored() {
    const WANTED: u32 = 3;
    let (_cluster, client) = cluster_with(QueueSettings::default(), 10).await;
    let mut consumer = consume(&client, WANTED).await;
    for left in (0..WANTED).rev() {
        let delivery = consumer.next().await.unwrap().unwrap();
        consumer.set_credit(left).await.unwrap();
        delivery.ack().await.unwrap();
    }
    consumer.close().await.unwrap();
    let totals = client.describe_queue(QUEUE).await.unwrap().totals.unwrap();
    assert_eq!((totals.delivered, totals.acknowledged), (WANTED.into(), WANTED.into()), "{totals:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_client_detects_a_frozen_leader() {
    let (cluster, client) = cluster_with(QueueSettings::default(), 0).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let mut raw = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    let attach = Attach { queue: QUEUE.into(), credit: 1, ..Default::default() };
    let mut idle = raw.attach(attach).await.unwrap();
    for _ in 0..3 {
        idle.heartbeat().await.unwrap();
    }
    cluster.node(leader).unwrap().pause().unwrap();
    // Three seconds is enough for any in-flight heartbeat to arrive.
    let silent = async { while idle.heartbeat_within(Duration::from_secs(3)).await {} };
    tokio::time::timeout(READY_TIMEOUT, silent).await.expect("a frozen leader should send no heartbeats");
    // The other nodes elect a new leader and keep serving requests.
    client.publish_one(PublishMessage::new(QUEUE, "after")).await.unwrap();
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, 1);
    cluster.node(leader).unwrap().resume().unwrap();
}
