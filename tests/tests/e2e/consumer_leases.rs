//! How long a consumer has for what it holds, and what counts as a try.

use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, Consumer, PublishMessage, PublisherOptions, QueueSettings};
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::{AckRequest, Attach, DetachConsumer};
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_tests::raw::{RawClient, lease_of};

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
async fn a_healthy_consumer_works_off_what_it_prefetched_however_long_that_takes() {
    const MESSAGES: u64 = 8;
    const LEASE_TIMEOUT: Duration = Duration::from_millis(200);
    let settings = QueueSettings::default().lease_timeout(LEASE_TIMEOUT).delivery_limit(2);
    let (_cluster, client) = cluster_with(settings, MESSAGES).await;
    let mut consumer = consume(&client, MESSAGES as u32).await;
    for number in 0..MESSAGES {
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!((&delivery.message.body[..], delivery.delivery_count), (number.to_string().as_bytes(), 0));
        assert_eq!(delivery.lease_deadline_ms, 0, "it lasts as long as the stream");
        // All others wait for longer than a lease of a call would last.
        tokio::time::sleep(LEASE_TIMEOUT).await;
        delivery.ack().await.unwrap();
    }
    let queue = client.describe_queue(QUEUE).await.unwrap();
    let totals = queue.totals.unwrap();
    assert_eq!((totals.delivered, totals.acknowledged, totals.returned), (MESSAGES, MESSAGES, 0), "{totals:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_bounds_the_work_of_its_consumers_if_it_is_told_to() {
    let settings = QueueSettings::default().work_timeout(Duration::from_millis(300));
    let (_cluster, client) = cluster_with(settings, 0).await;
    // Both are there before the message, so that it passes from one to the other however slow the machine is.
    let (mut one, mut other) = (consume(&client, 1).await, consume(&client, 1).await);
    let sequence = client.publish_one(PublishMessage::new(QUEUE, "long work")).await.unwrap().handle.sequence;
    let mut both = <[_; 2]>::from(tokio::join!(one.next(), other.next())).map(|next| next.unwrap().unwrap());
    both.sort_by_key(|delivery| delivery.delivery_count);
    assert_eq!(both.each_ref().map(|it| (it.handle.sequence, it.delivery_count)), [(sequence, 0), (sequence, 1)]);
    let [held, mut inherited] = both;
    assert!(held.ack().await.is_err(), "it is not the slow one's any more");
    // The heir may be too slow as well: the next one has time.
    client.update_queue(QUEUE, QueueSettings::default().work_timeout(READY_TIMEOUT)).await.unwrap();
    while let Err(error) = inherited.ack().await {
        assert!(matches!(error, dwell_client::Error::LeaseLost), "{error}");
        inherited = tokio::select! { next = one.next() => next, next = other.next() => next }.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_given_back_in_order_is_no_try_and_what_a_broken_stream_leaves_is_one() {
    const MESSAGES: u64 = 20;
    let (cluster, client) = cluster_with(QueueSettings::default().delivery_limit(3), MESSAGES).await;
    // More often than the limit.
    for _ in 0..5 {
        let mut consumer = consume(&client, 100).await;
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!(delivery.delivery_count, 0, "nobody has worked on it");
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
    until("what a consumer left in order is there again", all_ready).await;

    let mut breaking = raw.attach(attach).await.unwrap();
    let taken = breaking.take(MESSAGES as usize).await.unwrap();
    assert!(taken.iter().all(|delivery| delivery.delivery_count == 0), "{taken:?}");
    raw.break_connection().unwrap();
    let mut heir = consume(&client, 100).await;
    for _ in 0..MESSAGES {
        let delivery = heir.next().await.unwrap().unwrap();
        assert_eq!(delivery.delivery_count, 1, "nobody knows what the other has done with it");
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_kills_its_consumers_takes_no_other_with_it() {
    const MESSAGES: u64 = 10;
    const POISON: &[u8] = b"4";
    const ATTEMPTS_MAX: u64 = 3;
    let settings = QueueSettings::default().attempts_max(ATTEMPTS_MAX as u32).dead_letter_queue("letters");
    let (cluster, client) = cluster_with(settings, MESSAGES).await;
    client.declare_queue("letters", QueueSettings::default()).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let address = cluster.node(leader).unwrap().client_address();
    let attach = Attach { queue: QUEUE.into(), credit: 10, session_timeout_ms: 100, ..Default::default() };
    let (mut deaths, mut done) = (0, 0);
    // The others may be done before the session of a dead consumer ends, and what it held comes back.
    while done < MESSAGES - 1 || deaths < ATTEMPTS_MAX {
        let mut raw = RawClient::connect(&address).await.unwrap();
        let mut consumer = raw.attach(attach.clone()).await.unwrap();
        // At first all of them, and nobody says which it has begun; afterwards one at a time.
        let mut dies = false;
        while !dies && (done < MESSAGES - 1 || deaths < ATTEMPTS_MAX) {
            for delivery in consumer.take(if deaths == 0 { MESSAGES as usize } else { 1 }).await.unwrap() {
                dies = delivery.message.as_ref().unwrap().body == POISON;
                if dies {
                    break;
                }
                let ack = AckRequest { queue: QUEUE.into(), leases: vec![lease_of(&delivery)], ..Default::default() };
                assert_eq!(raw.messages.ack(ack).await.unwrap().into_inner().lost, []);
                done += 1;
            }
        }
        deaths += u64::from(dies);
        raw.break_connection().unwrap();
    }
    assert_eq!(deaths, ATTEMPTS_MAX, "as often as it may be tried");
    let letters = client.receive("letters", 10, READY_TIMEOUT).await.unwrap();
    assert_eq!(letters.iter().map(|letter| &letter.message.body[..]).collect::<Vec<_>>(), [POISON]);
    assert_eq!(client.queue_counts(QUEUE).await.unwrap(), Default::default());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_kills_a_consumer_which_is_restarted_under_its_id_uses_up_its_tries() {
    let (cluster, client) =
        cluster_with(QueueSettings::default().attempts_max(2).dead_letter_queue("letters"), 2).await;
    client.declare_queue("letters", QueueSettings::default()).await.unwrap();
    let address = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().client_address();
    let (consumer_id, session_timeout_ms) = ("worker-0".to_owned(), 3_600_000);
    let attach = Attach { queue: QUEUE.into(), consumer_id, credit: 1, session_timeout_ms, ..Default::default() };
    let restarts = async {
        loop {
            let mut raw = RawClient::connect(&address).await.unwrap();
            let mut consumer = raw.attach(attach.clone()).await.unwrap();
            if consumer.take(1).await.unwrap()[0].message.as_ref().unwrap().body != b"0"[..] {
                return;
            }
            raw.break_connection().unwrap();
            // Sooner than the server notices, a restart would only displace the consumer: then it takes one more.
            client.queue_counts(QUEUE).await.unwrap();
        }
    };
    tokio::time::timeout(READY_TIMEOUT, restarts).await.expect("the first message comes for ever");
    let letters = client.receive("letters", 10, READY_TIMEOUT).await.unwrap();
    assert_eq!(letters.iter().map(|letter| &letter.message.body[..]).collect::<Vec<_>>(), [b"0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_consumers_lose_with_a_leader_is_no_try() {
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
        assert_eq!((delivery.delivery_count, delivery.given_back_count), (0, 1));
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_lowers_the_credit_gets_no_more_than_that() {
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
async fn a_leader_that_freezes_is_told_by_its_silence_to_a_client_that_asks_nothing() {
    let (cluster, client) = cluster_with(QueueSettings::default(), 0).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let mut raw = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    let attach = Attach { queue: QUEUE.into(), credit: 1, ..Default::default() };
    let mut idle = raw.attach(attach).await.unwrap();
    for _ in 0..3 {
        idle.heartbeat().await.unwrap();
    }
    cluster.node(leader).unwrap().pause().unwrap();
    // What was on the way has come by then.
    let silent = async { while idle.heartbeat_within(Duration::from_secs(3)).await {} };
    tokio::time::timeout(READY_TIMEOUT, silent).await.expect("a frozen leader goes on sending");
    // The others have a leader meanwhile, and serve.
    client.publish_one(PublishMessage::new(QUEUE, "after")).await.unwrap();
    assert_eq!(client.queue_counts(QUEUE).await.unwrap().ready, 1);
    cluster.node(leader).unwrap().resume().unwrap();
}
