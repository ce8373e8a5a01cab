//! What RabbitMQ's plugin for delayed messages promises, by the cases of its own suite; and retries that wait.

use dwell_client::NewTime;
use lapin::message::Delivery;
use lapin::options::{BasicNackOptions, ExchangeBindOptions};

use super::*;

/// In the order of being published. The differences are long beside what a busy machine takes to store them.
const DELAYS_MS: [i64; 6] = [5000, 1000, 3000, 2000, 1000, 4000];

async fn declare_delayed(channel: &Channel, exchange: &str, kind: &str) -> lapin::Result<()> {
    let delayed = ExchangeKind::Custom("x-delayed-message".to_owned());
    let options = ExchangeDeclareOptions { durable: true, ..ExchangeDeclareOptions::default() };
    channel.exchange_declare(exchange.into(), delayed, options, table(&[("x-delayed-type", text(kind))])).await
}

/// An exchange and a queue of one name, bound by these keys.
async fn declare_both(channel: &Channel, name: &str, kind: &str, keys: &[&str]) {
    declare_delayed(channel, name, kind).await.unwrap();
    declare(channel, name, &[]).await;
    for key in keys {
        bind(channel, name, name, key, &[]).await;
    }
}

fn after(delay: AMQPValue) -> BasicProperties {
    BasicProperties::default().with_headers(table(&[("x-delay", delay)]))
}

async fn publish_delays(channel: &Channel, exchange: &str, delays_ms: &[i64]) {
    let publishes = delays_ms
        .iter()
        .map(|delay_ms| publish_to(channel, exchange, "", "", after(AMQPValue::LongLongInt(*delay_ms))));
    assert!(futures::future::join_all(publishes).await.into_iter().all(|is_confirmed| is_confirmed));
}

/// Those of the next so many, which are told with a minus.
async fn delays_of(channel: &Channel, queue: &str, count: usize) -> Vec<i64> {
    let delay = |delivery: &Delivery| match delivery.properties.headers().as_ref().unwrap().inner()["x-delay"] {
        AMQPValue::LongLongInt(delay_ms) => -delay_ms,
        ref other => panic!("{other:?}"),
    };
    take(channel, queue, count).await.iter().map(delay).collect()
}

fn sorted(delays_ms: &[i64]) -> Vec<i64> {
    let mut sorted = delays_ms.to_vec();
    sorted.sort_unstable();
    sorted
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_exchange_routes_as_its_type_says_and_in_the_order_of_the_delays() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = channel_of_a_follower(&cluster).await;
    for kind in ["x-not-valid-type", "x-delayed-message"] {
        let refused = declare_delayed(&connection.create_channel().await.unwrap(), "wrong", kind).await.unwrap_err();
        assert!(refused.to_string().contains("PRECONDITION_FAILED"), "{refused}");
    }

    let routings: [(&str, &[&str], &[&str]); 3] = [
        ("topic", &["a.b.c", "a.*.c", "a.#"], &["a.b.c", "a.z.c", "a.j.k", "b.b.c"]),
        ("direct", &["mykey"], &["mykey", "noroute", "mykey"]),
        ("fanout", &["mykey"], &["mykey", "noroute", "mykey"]),
    ];
    for ((kind, bound, keys), arriving) in routings.into_iter().zip([3, 2, 3]) {
        declare_both(&channel, kind, kind, bound).await;
        for key in keys {
            assert!(publish_to(&channel, kind, key, "", after(AMQPValue::LongInt(0))).await);
        }
        assert_eq!(ready(&channel, kind).await.unwrap(), arriving, "{kind}");
    }

    declare_both(&channel, "ordered", "direct", &[""]).await;
    declare_both(&channel, "second", "direct", &[""]).await;
    declare_delayed(&channel, "first", "direct").await.unwrap();
    let options = ExchangeBindOptions::default();
    channel.exchange_bind("second".into(), "first".into(), "".into(), options, FieldTable::default()).await.unwrap();
    publish_delays(&channel, "first", &[0]).await;
    assert_eq!(delays_of(&channel, "second", 1).await, [0]);
    tokio::join!(publish_delays(&channel, "ordered", &DELAYS_MS), publish_delays(&channel, "first", &DELAYS_MS));
    for queue in ["ordered", "second"] {
        assert_eq!(delays_of(&channel, queue, DELAYS_MS.len()).await, sorted(&DELAYS_MS), "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_waits_in_a_delayed_exchange_is_counted_and_recalled_and_goes_by_the_bindings_of_its_time() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = channel_of_a_follower(&cluster).await;
    let client = cluster.client();
    declare_both(&channel, "later", "direct", &[]).await;
    // The delay may be a text.
    for id in ["wanted", "unwanted"] {
        assert!(publish_to(&channel, "later", "", id, after(text("3600000")).with_message_id(id.into())).await);
    }
    assert_eq!(client.queue_counts("later@delayed").await.unwrap().scheduled, 2);
    let deleting = connection.create_channel().await.unwrap();
    assert!(deleting.queue_delete("later@delayed".into(), QueueDeleteOptions::default()).await.is_err());
    bind(&channel, "later", "later", "", &[]).await;
    let recalled = client.recall(Target::message_id("later@delayed", "unwanted")).await.unwrap();
    assert_eq!(recalled.revised[0].outcome, RevisionOutcome::Done);
    client.reschedule(Target::message_id("later@delayed", "wanted"), NewTime::after(Duration::ZERO)).await.unwrap();
    assert_eq!(take(&channel, "later", 1).await[0].data, b"wanted");
    assert_eq!(client.queue_counts("later@delayed").await.unwrap().scheduled, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delays_outlive_a_restart_whether_they_end_before_or_after_it() {
    let delays_ms = [15_000, 1, 12_000, 1000];
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    declare_both(&channel, "later", "direct", &[""]).await;
    publish_delays(&channel, "later", &delays_ms).await;
    cluster.restart(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    assert_eq!(delays_of(&channel, "later", delays_ms.len()).await, sorted(&delays_ms));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_sent_back_waits_where_its_queue_says_so() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    for (kind, waiting) in [("all", 1), ("returned", 1), ("failed", 0)] {
        let retry = [("x-delayed-retry-type", text(kind)), ("x-delayed-retry-min", AMQPValue::LongInt(3_600_000))];
        declare(&channel, kind, &retry).await;
        assert!(publish(&channel, kind, "", BasicProperties::default()).await);
        let got = channel.basic_get(kind.into(), BasicGetOptions::default()).await.unwrap().unwrap();
        got.nack(BasicNackOptions { requeue: true, multiple: false }).await.unwrap();
        assert_eq!(u64::from(ready(&channel, kind).await.unwrap()), 1 - waiting, "{kind}");
        assert_eq!(cluster.client().queue_counts(kind).await.unwrap().scheduled, waiting, "{kind}");
    }
}
