//! RabbitMQ compatibility, tested with a third-party client.

pub mod raw_client;
pub mod calendars;
mod certificates;
mod closing;
mod consumers;
mod dead_letters;
mod delay_queues;
mod delays;
mod jobs;
mod limits;
mod mutations;
mod permissions;
mod topology;
mod unsupported;
mod vhosts;
mod partitions;

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_client::{
    BrowseOptions, Client, ClientOptions, ConsumeOptions, MessageState, MutationOutcome, Permission, PublishMessage,
    Target,
};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_test_support::login::Issuer;
use futures::StreamExt as _;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicGetOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};

async fn connect(address: &str, user: &str) -> lapin::Result<Connection> {
    Connection::connect(&format!("amqp://{user}@{address}/%2f"), ConnectionProperties::default()).await
}

/// Connects to a follower and opens a channel with publisher confirms enabled.
async fn follower_channel(cluster: &TestCluster) -> (Connection, Channel) {
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    channel_of(cluster.nodes().iter().find(|node| node.id() != leader).unwrap()).await
}

/// Connects to `node` and opens a channel with publisher confirms enabled.
pub async fn channel_of(node: &LocalNode) -> (Connection, Channel) {
    let connection = connect(&node.amqp_address(), "guest:guest").await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    (connection, channel)
}

/// A generous shutdown timeout. Even on a slow machine, it expires only if clients block the shutdown.
pub const LONG_SHUTDOWN_TIMEOUT: (&str, &str) = ("DWELL_SHUTDOWN_TIMEOUT_MS", "30000");

/// Stops a node and asserts that no shutdown step timed out.
pub async fn stop_gracefully(node: &LocalNode) {
    node.stop().await.unwrap();
    let log = std::fs::read_to_string(node.log_path()).unwrap();
    for warning in ["left to its session timeout", "timed out waiting for AMQP clients", "still in flight"] {
        assert!(!log.contains(warning), "{warning}: {log}");
    }
}

fn table(entries: &[(&str, AMQPValue)]) -> FieldTable {
    let entries = entries.iter().map(|(name, value)| (ShortString::from(*name), value.clone()));
    FieldTable::from(entries.collect::<BTreeMap<_, _>>())
}

async fn declare(channel: &Channel, queue: &str, arguments: &[(&str, AMQPValue)]) {
    channel.queue_declare(queue.into(), QueueDeclareOptions::durable(), table(arguments)).await.unwrap();
}

fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

async fn bind(channel: &Channel, queue: &str, exchange: &str, key: &str, arguments: &[(&str, AMQPValue)]) {
    let options = QueueBindOptions::default();
    channel.queue_bind(queue.into(), exchange.into(), key.into(), options, table(arguments)).await.unwrap();
}

/// Returns the number of ready messages in `queue`.
async fn ready(channel: &Channel, queue: &str) -> lapin::Result<u32> {
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    Ok(channel.queue_declare(queue.into(), passive, FieldTable::default()).await?.message_count())
}

async fn consume(channel: &Channel, queue: &str, options: BasicConsumeOptions) -> lapin::Consumer {
    channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await.unwrap()
}

/// Receives `count` messages with a temporary consumer and leaves them unacknowledged.
async fn take(channel: &Channel, queue: &str, count: usize) -> Vec<lapin::message::Delivery> {
    let mut consumer = consume(channel, queue, BasicConsumeOptions::default()).await;
    let taking = consumer.by_ref().take(count).map(Result::unwrap).collect();
    let taken = tokio::time::timeout(READY_TIMEOUT, taking).await.unwrap();
    channel.basic_cancel(consumer.tag(), Default::default()).await.unwrap();
    taken
}

/// Gets the next message as soon as one is ready, and leaves it unacknowledged.
async fn get_next(channel: &Channel, queue: &str) -> lapin::message::Delivery {
    until(&format!("a message is ready in {queue}"), async || ready(channel, queue).await.unwrap() > 0).await;
    channel.basic_get(queue.into(), BasicGetOptions::default()).await.unwrap().unwrap().delivery
}

/// Removes the ready messages from `queue` and returns their bodies.
async fn drain_bodies(channel: &Channel, queue: &str) -> Vec<String> {
    let mut bodies = Vec::new();
    while let Some(got) = channel.basic_get(queue.into(), BasicGetOptions { no_ack: true }).await.unwrap() {
        bodies.push(String::from_utf8(got.delivery.data).unwrap());
    }
    bodies
}

fn header_of(delivery: &lapin::message::Delivery, name: &str) -> AMQPValue {
    delivery.properties.headers().as_ref().unwrap().inner().get(name).expect(name).clone()
}

/// Declares `queue` with `arguments`, and makes it dead-letter to the queue `target`.
async fn declare_dead_lettering(channel: &Channel, queue: &str, target: &str, arguments: &[(&str, AMQPValue)]) {
    let mut arguments = arguments.to_vec();
    arguments.extend([("x-dead-letter-exchange", text("")), ("x-dead-letter-routing-key", text(target))]);
    declare(channel, queue, &arguments).await;
}

/// Publishes a message to `queue` and returns whether it was confirmed.
pub async fn publish(channel: &Channel, queue: &str, body: &str, properties: BasicProperties) -> bool {
    publish_to(channel, "", queue, body, properties).await
}

async fn publish_to(channel: &Channel, exchange: &str, key: &str, body: &str, properties: BasicProperties) -> bool {
    let options = BasicPublishOptions::default();
    let confirm = channel.basic_publish(exchange.into(), key.into(), options, body.as_bytes(), properties).await;
    confirm.unwrap().await.unwrap().is_ack()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_survives_failover_without_losing_confirmed_messages() {
    const MESSAGES: usize = 300;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = follower_channel(&cluster).await;
    declare(&channel, "orders", &[]).await;
    let consuming = connection.create_channel().await.unwrap();
    consuming.basic_qos(50, BasicQosOptions::default()).await.unwrap();
    let mut consumer = consume(&consuming, "orders", BasicConsumeOptions::default()).await;
    let consumed = tokio::spawn(async move {
        let mut seen = BTreeMap::new();
        while seen.len() < MESSAGES {
            let delivery = consumer.next().await.unwrap().unwrap();
            let times: &mut usize = seen.entry(delivery.data.clone()).or_default();
            *times += 1;
            assert!(*times == 1 || delivery.redelivered, "a redelivery lacks the `redelivered` flag");
            delivery.ack(BasicAckOptions::default()).await.unwrap();
        }
    });
    for number in 0..MESSAGES {
        if number == MESSAGES / 3 {
            let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
            cluster.node(leader).unwrap().kill().await.unwrap();
        }
        assert!(publish(&channel, "orders", &number.to_string(), BasicProperties::default()).await);
    }
    tokio::time::timeout(READY_TIMEOUT, consumed).await.unwrap().unwrap();
    assert!(connection.status().connected() && channel.status().connected() && consuming.status().connected());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn per_message_ttls_expire_in_deadline_order() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    declare(&channel, "work", &[]).await;
    let letters = [("x-dead-letter-exchange", text("")), ("x-dead-letter-routing-key", text("work"))];
    declare(&channel, "parked", &letters).await;
    // Publish concurrently, so that all TTLs start at about the same time.
    let publishes = ["7000", "1000", "4000"].map(|expiration| {
        publish(&channel, "parked", expiration, BasicProperties::default().with_expiration(expiration.into()))
    });
    assert_eq!(futures::future::join_all(publishes).await, [true; 3]);
    let deliveries = take(&channel, "work", 3).await;
    let bodies: Vec<_> = deliveries.iter().map(|delivery| std::str::from_utf8(&delivery.data).unwrap()).collect();
    assert_eq!(bodies, ["1000", "4000", "7000"]);
    let headers = deliveries[0].properties.headers().as_ref().unwrap().inner();
    assert_eq!(headers["x-first-death-queue"], text("parked"));
    let AMQPValue::FieldArray(deaths) = &headers["x-death"] else { panic!("{headers:?}") };
    assert_eq!(deaths.as_slice().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn amqp_and_grpc_interoperate() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    let client = cluster.client();
    declare(&channel, "mail", &[]).await;
    let headers = |delay_ms| table(&[("x-dwell-delay", AMQPValue::LongInt(delay_ms)), ("kind", text("offer"))]);
    let later = BasicProperties::default().with_message_id("m1".into()).with_headers(headers(3_600_000));
    assert!(publish(&channel, "mail", "in an hour", later).await);
    let recalled = client.recall(Target::message_id("mail", "m1")).await.unwrap();
    assert_eq!(recalled.mutated[0].outcome, MutationOutcome::Done);

    let soon = BasicProperties::default().with_content_type("text/plain".into()).with_headers(headers(100));
    assert!(publish(&channel, "mail", "soon", soon).await);
    let mut consumer = client.consume("mail", ConsumeOptions::default()).await.unwrap();
    let delivery = consumer.next().await.unwrap().unwrap();
    assert!(delivery.due_at_ms - delivery.published_at_ms >= 100);
    assert_eq!((&*delivery.message.content_type, &*delivery.message.headers["kind"]), ("text/plain", "offer"));
    delivery.ack().await.unwrap();
    consumer.close().await.unwrap();

    client.publish_one(PublishMessage::new("mail", "by gRPC").header("kind", "order")).await.unwrap();
    let got = channel.basic_get("mail".into(), BasicGetOptions::default()).await.unwrap().unwrap();
    assert_eq!((&got.data[..], got.message_count), (&b"by gRPC"[..], 0));
    let headers = got.properties.headers().as_ref().unwrap().inner();
    assert_eq!(headers["kind"], AMQPValue::LongString("order".into()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_requires_a_password_or_token() {
    let secrets = tempfile::tempdir().unwrap();
    let [password, keys] = ["password", "jwks.json"].map(|name| secrets.path().join(name));
    let issuer = Issuer::generate();
    std::fs::write(&password, "the first password").unwrap();
    std::fs::write(&keys, issuer.jwks()).unwrap();
    let environment = [
        ("DWELL_AUTHENTICATION", "true"),
        ("DWELL_INITIAL_PASSWORD_FILE", password.to_str().unwrap()),
        ("DWELL_JWKS_FILE", keys.to_str().unwrap()),
        ("DWELL_JWT_ISSUER", Issuer::NAME),
        ("DWELL_JWT_AUDIENCE", Issuer::AUDIENCE),
    ];
    let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
    let address = cluster.nodes()[0].amqp_address();
    // The initial user is not created until a leader is elected.
    until("the initial user can log in", async || connect(&address, "admin:the%20first%20password").await.is_ok())
        .await;
    // Use a wrong password repeatedly, until the server delays its response by one second. This tests the handling of
    // slow logins, which can also occur on a busy node.
    for _ in 0..5 {
        let refused = tokio::time::timeout(Duration::from_secs(30), connect(&address, "admin:another")).await.unwrap();
        let reason = refused.err().unwrap().to_string();
        assert!(reason.contains("ACCESS_REFUSED"), "{reason}");
    }

    let options = ClientOptions::default().login("admin", "the first password");
    let admin = Client::connect_with(cluster.client_addresses(), options).unwrap();
    let own = || "worker-.*".to_owned();
    let permission = Permission { configure: own(), write: own(), read: own(), ..Permission::default() };
    admin.add_user("worker", None, false, permission, None).await.unwrap();
    let token = |user: &str| issuer.token(user, 600);
    // The token identifies the user, so the user name is ignored.
    let connection = connect(&address, &format!("anybody:{}", token("worker"))).await.unwrap();
    declare(&connection.create_channel().await.unwrap(), "worker-jobs", &[]).await;
    connection.update_secret(token("worker").into(), "renewed".into()).await.unwrap();
    declare(&connection.create_channel().await.unwrap(), "worker-mail", &[]).await;
    let refused = connection.update_secret(token("admin").into(), "".into()).await.unwrap_err().to_string();
    assert!(refused.contains("NOT_ALLOWED"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_celery_task_is_stored_directly_in_its_queue() {
    const DELAY_S: i64 = 5000;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = follower_channel(&cluster).await;
    let client = cluster.client();
    for (exchange, queue) in [("celery_delayed_delivery", "tasks"), ("celery_delayed_27", "late")] {
        let options = ExchangeDeclareOptions::default();
        channel.exchange_declare(exchange.into(), ExchangeKind::Topic, options, FieldTable::default()).await.unwrap();
        declare(&channel, queue, &[]).await;
        let key = format!("#.{queue}");
        let options = QueueBindOptions::default();
        channel.queue_bind(queue.into(), exchange.into(), key.into(), options, FieldTable::default()).await.unwrap();
    }
    let digits: String = format!("{DELAY_S:028b}").chars().flat_map(|digit| [digit, '.']).collect();
    for queue in ["tasks", "late"] {
        let properties = BasicProperties::default().with_message_id(queue.into());
        assert!(publish_to(&channel, "celery_delayed_27", &(digits.clone() + queue), "task", properties).await);
    }
    let task = client.messages_by_id("tasks", "tasks").next().await.unwrap().unwrap();
    assert_eq!(task.due_at_ms - task.published_at_ms, DELAY_S * 1000);
    // The queue `late` is not bound to Celery's final delivery exchange, so its task follows the ordinary bindings. In
    // this test, `late` is bound directly to the first delay exchange, so the task arrives immediately.
    assert!(channel.basic_get("late".into(), BasicGetOptions::default()).await.unwrap().is_some());

    // The transaction must fail to commit if the delay queue rejects the Celery task.
    let limits =
        [("x-max-length-bytes", AMQPValue::LongInt(1)), ("x-overflow", AMQPValue::LongString("reject-publish".into()))];
    declare(&channel, "full", &limits).await;
    let exchange = "celery_delayed_27";
    let options = QueueBindOptions::default();
    channel.queue_bind("full".into(), exchange.into(), "#.full".into(), options, FieldTable::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.tx_select().await.unwrap();
    let key = digits + "full";
    let options = BasicPublishOptions::default();
    channel.basic_publish(exchange.into(), key.into(), options, b"task", BasicProperties::default()).await.unwrap();
    assert!(channel.tx_commit().await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumer_priority_and_exclusivity_are_honored() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = follower_channel(&cluster).await;
    let consume = async |channel: &Channel, queue: &str, exclusive: bool, priority: i32| {
        let options = BasicConsumeOptions { exclusive, ..BasicConsumeOptions::default() };
        let arguments = table(&[("x-priority", AMQPValue::LongInt(priority))]);
        channel.basic_consume(queue.into(), "".into(), options, arguments).await
    };
    declare(&channel, "jobs", &[]).await;
    let _last = consume(&channel, "jobs", false, 0).await.unwrap();
    let first = consume(&channel, "jobs", false, 7).await.unwrap();
    for body in ["1", "2", "3"] {
        assert!(publish(&channel, "jobs", body, BasicProperties::default()).await);
    }
    let bodies: Vec<_> = first.take(3).map(|delivery| delivery.unwrap().data).collect().await;
    assert_eq!(bodies, [b"1", b"2", b"3"]);

    declare(&channel, "ledger", &[]).await;
    let _only = consume(&channel, "ledger", true, 0).await.unwrap();
    for exclusive in [false, true] {
        let another = connection.create_channel().await.unwrap();
        let refused = consume(&another, "ledger", exclusive, 0).await.err().unwrap().to_string();
        assert!(refused.contains("ACCESS_REFUSED") && refused.contains("in exclusive use"), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_executes_methods_in_order() {
    const MESSAGES: usize = 300;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, _) = follower_channel(&cluster).await;
    let channel = connection.create_channel().await.unwrap();
    let exchange = ExchangeDeclareOptions::default();
    let nothing = FieldTable::default();
    channel.exchange_declare("news".into(), ExchangeKind::Fanout, exchange, nothing.clone()).await.unwrap();
    declare(&channel, "all", &[]).await;
    let bind = async || {
        let options = QueueBindOptions::default();
        channel.queue_bind("all".into(), "news".into(), "".into(), options, FieldTable::default()).await.unwrap();
    };
    // Publisher confirms are disabled, so the test relies on ordering: the channel must process these publishes before
    // it handles the next AMQP method.
    let publish_all = async || {
        for _ in 0..MESSAGES {
            let options = BasicPublishOptions::default();
            let properties = BasicProperties::default();
            channel.basic_publish("news".into(), "".into(), options, &[b'x'; 1000], properties).await.unwrap();
        }
    };
    publish_all().await;
    bind().await;
    assert_eq!(channel.queue_purge("all".into(), QueuePurgeOptions::default()).await.unwrap(), 0);
    publish_all().await;
    channel.queue_unbind("all".into(), "news".into(), "".into(), nothing).await.unwrap();
    assert_eq!(channel.queue_purge("all".into(), QueuePurgeOptions::default()).await.unwrap(), MESSAGES as u32);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_may_fill_a_frame_and_if_empty_ignores_unacked_messages() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    declare(&channel, "errors", &[]).await;
    // The header is as large as the stack traces that Spring adds to dead letters.
    let trace = AMQPValue::LongString("x".repeat(111_000).into());
    let headers = table(&[("x-exception-stacktrace", trace.clone()), ("z", AMQPValue::LongString("order".into()))]);
    assert!(publish(&channel, "errors", "7", BasicProperties::default().with_headers(headers)).await);
    let delete = async || {
        let options = QueueDeleteOptions { if_empty: true, ..QueueDeleteOptions::default() };
        channel.queue_delete("errors".into(), options).await
    };
    let client = cluster.client();
    let error = client.browse("errors", MessageState::Ready, BrowseOptions::default()).next().await.unwrap().unwrap();
    let stored = error.message.unwrap().headers;
    assert_eq!(stored["z"], "order");
    assert!(stored["x-exception-stacktrace"].starts_with("digest:"));
    let got = channel.basic_get("errors".into(), BasicGetOptions::default()).await.unwrap().unwrap();
    assert_eq!(got.properties.headers().as_ref().unwrap().inner()["x-exception-stacktrace"], trace);
    delete().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cc_and_bcc_route_once_per_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let connection = connect(&cluster.nodes()[0].amqp_address(), "guest:guest").await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    for queue in ["eu", "us", "audit"] {
        declare(&channel, queue, &[]).await;
        let exchange = "amq.direct".into();
        let options = QueueBindOptions::default();
        channel.queue_bind(queue.into(), exchange, queue.into(), options, FieldTable::default()).await.unwrap();
    }
    let keys = |keys: &[&str]| {
        AMQPValue::FieldArray(keys.iter().map(|key| AMQPValue::LongString((*key).into())).collect::<Vec<_>>().into())
    };
    let headers = table(&[("CC", keys(&["us", "eu"])), ("BCC", keys(&["audit"]))]);
    let properties = BasicProperties::default().with_headers(headers);
    assert!(publish_to(&channel, "amq.direct", "eu", "order", properties).await);
    for queue in ["eu", "us", "audit"] {
        let got = channel.basic_get(queue.into(), BasicGetOptions::default()).await.unwrap().unwrap();
        assert_eq!((got.message_count, got.routing_key.as_str()), (0, "eu"), "one copy each");
        let shown: Vec<&str> =
            got.properties.headers().as_ref().unwrap().inner().keys().map(|name| name.as_str()).collect();
        assert_eq!(shown, ["CC"]);
    }
}
