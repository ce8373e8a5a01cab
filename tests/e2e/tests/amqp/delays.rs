//! Delayed exchanges, delay headers and delayed retries. The exchange tests follow the test suite of RabbitMQ's delayed
//! message plugin.

use dwell_client::{ErrorReason, NewTime, Transaction};
use lapin::message::Delivery;
use lapin::options::{BasicNackOptions, BasicRejectOptions, ExchangeBindOptions};

use super::*;
use crate::command_line::Shell;

/// Message delays, in publish order. The values are far enough apart that slow publishing on a busy machine cannot
/// change the delivery order.
const DELAYS_MS: [i64; 6] = [5000, 1000, 3000, 2000, 1000, 4000];
/// A delay that never elapses during a test.
const HOUR_MS: i64 = 3_600_000;

async fn declare_delayed(channel: &Channel, exchange: &str, kind: &str) -> lapin::Result<()> {
    let delayed = ExchangeKind::Custom("x-delayed-message".to_owned());
    let options = ExchangeDeclareOptions { durable: true, ..ExchangeDeclareOptions::default() };
    channel.exchange_declare(exchange.into(), delayed, options, table(&[("x-delayed-type", text(kind))])).await
}

/// Declares a delayed exchange and a queue, both called `name`, and binds them with `keys`.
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

fn after_an_hour() -> BasicProperties {
    after(AMQPValue::LongLongInt(HOUR_MS)).with_message_id("job".into())
}

/// Waits until the exchange `later` holds the message of [`after_an_hour`], and makes that message due.
async fn skip_the_hour(client: &Client) {
    until("the message is delayed", async || client.queue_counts("later@delayed").await.unwrap().scheduled == 1).await;
    client.reschedule(Target::message_id("later@delayed", "job"), NewTime::delay(Duration::ZERO)).await.unwrap();
}

async fn publish_delays(channel: &Channel, exchange: &str, delays_ms: &[i64]) {
    let publishes = delays_ms
        .iter()
        .map(|delay_ms| publish_to(channel, exchange, "", "", after(AMQPValue::LongLongInt(*delay_ms))));
    assert!(futures::future::join_all(publishes).await.into_iter().all(|is_confirmed| is_confirmed));
}

/// Receives `count` messages and returns their original delays. The broker negates the `x-delay` header on delivery, so
/// this function restores the sign.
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
async fn a_delayed_exchange_routes_by_its_type_in_due_order() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = follower_channel(&cluster).await;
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
async fn delayed_messages_are_counted_recallable_and_routed_when_due() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = follower_channel(&cluster).await;
    let client = cluster.client();
    declare_both(&channel, "later", "direct", &[]).await;
    // `x-delay` also accepts a string.
    for id in ["wanted", "unwanted"] {
        assert!(publish_to(&channel, "later", "", id, after(text("3600000")).with_message_id(id.into())).await);
    }
    assert_eq!(client.queue_counts("later@delayed").await.unwrap().scheduled, 2);
    let deleting = connection.create_channel().await.unwrap();
    assert!(deleting.queue_delete("later@delayed".into(), QueueDeleteOptions::default()).await.is_err());
    bind(&channel, "later", "later", "", &[]).await;
    let recalled = client.recall(Target::message_id("later@delayed", "unwanted")).await.unwrap();
    assert_eq!(recalled.mutated[0].outcome, MutationOutcome::Done);
    client.reschedule(Target::message_id("later@delayed", "wanted"), NewTime::delay(Duration::ZERO)).await.unwrap();
    assert_eq!(take(&channel, "later", 1).await[0].data, b"wanted");
    assert_eq!(client.queue_counts("later@delayed").await.unwrap().scheduled, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_messages_survive_a_restart_whether_due_before_or_after_it() {
    let delays_ms = [15_000, 1, 12_000, 1000];
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    declare_both(&channel, "later", "direct", &[""]).await;
    publish_delays(&channel, "later", &delays_ms).await;
    cluster.restart(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    assert_eq!(delays_of(&channel, "later", delays_ms.len()).await, sorted(&delays_ms));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requeued_messages_follow_the_delayed_retry_policy() {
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ordinary_exchange_ignores_x_delay_and_logs_it_once_per_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "work", &[]).await;
    declare_dead_lettering(&channel, "first-wait", "work", &[]).await;
    declare_dead_lettering(&channel, "second-wait", "work", &[]).await;
    for queue in ["first-wait", "first-wait", "second-wait"] {
        assert!(publish(&channel, queue, "", after_an_hour().with_expiration("100".into())).await);
        assert_eq!(header_of(&get_next(&channel, "work").await, "x-delay"), AMQPValue::LongLongInt(HOUR_MS));
    }
    let warnings = |queue: &str| {
        let log = std::fs::read_to_string(cluster.nodes()[0].log_path()).unwrap();
        let terms = [queue, "x-dwell-delay"];
        log.lines().filter(|line| terms.iter().all(|term| line.contains(*term))).count()
    };
    until("the last ignored delay is logged", async || warnings("second-wait") == 1).await;
    assert_eq!(warnings("first-wait"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn x_delay_applies_when_a_dead_letter_reaches_a_delayed_exchange() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare_delayed(&channel, "later", "direct").await.unwrap();
    declare(&channel, "work", &[("x-dead-letter-exchange", text("later"))]).await;
    bind(&channel, "work", "later", "work", &[]).await;
    assert!(publish(&channel, "work", "", after_an_hour()).await);
    get_next(&channel, "work").await.reject(BasicRejectOptions { requeue: false }).await.unwrap();
    assert_eq!(ready(&channel, "work").await.unwrap(), 0);
    skip_the_hour(&cluster.client()).await;
    let retry = get_next(&channel, "work").await;
    assert_eq!(header_of(&retry, "x-first-death-reason"), text("rejected"));
    assert_eq!(header_of(&retry, "x-delay"), AMQPValue::LongLongInt(-HOUR_MS));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn x_delay_applies_only_to_routes_through_a_delayed_exchange() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "now", &[]).await;
    bind(&channel, "now", "amq.fanout", "", &[]).await;
    declare_both(&channel, "later", "fanout", &[""]).await;
    let options = ExchangeBindOptions::default();
    channel.exchange_bind("later".into(), "amq.fanout".into(), "".into(), options, table(&[])).await.unwrap();
    assert!(publish_to(&channel, "amq.fanout", "", "", after_an_hour()).await);
    assert_eq!(header_of(&get_next(&channel, "now").await, "x-delay"), AMQPValue::LongLongInt(HOUR_MS));
    assert_eq!(ready(&channel, "later").await.unwrap(), 0);
    skip_the_hour(&cluster.client()).await;
    assert_eq!(delays_of(&channel, "later", 1).await, [HOUR_MS]);
    assert_eq!(ready(&channel, "now").await.unwrap(), 0, "routing resumes at the delayed exchange");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_elapsed_x_delay_stays_negated_in_a_dead_letter() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare_delayed(&channel, "later", "direct").await.unwrap();
    declare(&channel, "parked", &[]).await;
    declare_dead_lettering(&channel, "work", "parked", &[]).await;
    bind(&channel, "work", "later", "work", &[]).await;
    assert!(publish_to(&channel, "later", "work", "", after_an_hour()).await);
    skip_the_hour(&cluster.client()).await;
    get_next(&channel, "work").await.reject(BasicRejectOptions { requeue: false }).await.unwrap();
    let parked = get_next(&channel, "parked").await;
    assert_eq!(header_of(&parked, "x-delay"), AMQPValue::LongLongInt(-HOUR_MS));
    for exchange in ["", "later"] {
        assert!(publish_to(&channel, exchange, "work", "again", parked.properties.clone()).await);
        assert_eq!(drain_bodies(&channel, "work").await, ["again"], "exchange '{exchange}'");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delay_headers_apply_on_any_exchange() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    declare(&channel, "work", &[]).await;
    bind(&channel, "work", "amq.topic", "work", &[]).await;
    for exchange in ["", "amq.topic"] {
        let store = async |id: &str, name: &str, value: AMQPValue| {
            let id = format!("{id}{exchange}");
            let properties =
                BasicProperties::default().with_message_id(id.as_str().into()).with_headers(table(&[(name, value)]));
            assert!(publish_to(&channel, exchange, "work", "job", properties).await);
            client.messages_by_id("work", id.as_str()).next().await.unwrap().unwrap()
        };
        for (delay, due_time) in [("x-dwell-delay", "x-dwell-due-at"), ("x-opt-delivery-delay", "x-opt-delivery-time")]
        {
            let relative = store(delay, delay, AMQPValue::LongLongInt(HOUR_MS)).await;
            assert_eq!(relative.due_at_ms - relative.published_at_ms, HOUR_MS);
            let due_s = relative.due_at_ms / 1000;
            let absolute = store(due_time, due_time, AMQPValue::LongLongInt(due_s * 1000)).await;
            assert_eq!(absolute.due_at_ms, due_s * 1000);
        }
        let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        store("past", "x-opt-delivery-time", AMQPValue::Timestamp(now_s - 60)).await;
        assert_eq!(drain_bodies(&channel, "work").await, ["job"], "only the overdue message is ready");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delay_header_is_refused_outside_amqp() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    let shell = Shell { servers: cluster.client_addresses() };
    declare_both(&channel, "later", "fanout", &[""]).await;
    let message = PublishMessage::new("", "job").exchange("later").header("x-delay", "3600000");
    let refused = client.publish_one(message.clone()).await.unwrap_err();
    assert_eq!(refused.reason(), Some(ErrorReason::InvalidField));
    let refused = client.transact(Transaction::new().publish(message)).await.unwrap_err();
    assert_eq!(refused.reason(), Some(ErrorReason::InvalidField));
    for command in ["publish later", "schedule declare s --every 1h --queue later"] {
        shell.run_failing(&format!("{command} --body x --header x-dwell-delay=3600000"), "`delay`").await;
        shell.run_failing(&format!("{command} --body x --header x-dwell-dealy=3600000"), "unknown header").await;
    }
    assert_eq!(client.queue_counts("later").await.unwrap().ready, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelled_header_closes_the_channel() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "work", &[]).await;
    let misspelled = table(&[("x-dwell-dealy", AMQPValue::LongLongInt(HOUR_MS))]);
    let properties = BasicProperties::default().with_headers(misspelled);
    let confirm = channel.basic_publish("".into(), "work".into(), Default::default(), b"", properties).await.unwrap();
    let error = confirm.await.unwrap_err();
    assert!(error.to_string().contains("invalid header 'x-dwell-dealy'"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_headers_of_a_delayed_message_can_be_republished_over_grpc() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    declare_both(&channel, "later", "fanout", &[""]).await;
    declare(&channel, "again", &[]).await;
    let now_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let delays =
        [("x-delay", 50), ("x-dwell-delay", 50), ("x-opt-delivery-delay", 50), ("x-dwell-due-at", now_ms + 50)];
    for (name, value) in delays {
        let headers = table(&[(name, AMQPValue::LongLongInt(value)), ("x-dwell-group", text(name))]);
        let properties = BasicProperties::default().with_message_id(name.into()).with_headers(headers);
        assert!(publish_to(&channel, "later", "", "job", properties).await);
    }
    until("the messages are due", async || client.queue_counts("later").await.unwrap().ready == 4).await;
    for (name, _) in delays {
        let received = client.messages_by_id("later", name).next().await.unwrap().unwrap().message.unwrap();
        let headers_only = dwell_client::Message { headers: received.headers.clone(), ..Default::default() };
        for message in [received, headers_only] {
            client.publish_one(PublishMessage::from_proto(message, "again")).await.unwrap();
        }
    }
    assert_eq!(client.queue_counts("again").await.unwrap().ready, 8);
}
