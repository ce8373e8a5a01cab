//! Programs that were written for RabbitMQ, by a client of others' making.

pub mod by_hand;
mod certificates;
mod closing;
mod delays;
mod topology;
mod vhosts;

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_client::{
    BrowseOptions, Client, ClientOptions, ConsumeOptions, MessageState, Permission, PublishMessage, RevisionOutcome,
    Target,
};
use dwell_local_cluster::LocalNode;
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, until};
use futures::StreamExt as _;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicGetOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    ExchangeDeclareOptions, QueueBindOptions, QueueDeclareOptions, QueueDeleteOptions, QueuePurgeOptions,
};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};

use crate::users::Issuer;

async fn connect(address: &str, user: &str) -> lapin::Result<Connection> {
    Connection::connect(&format!("amqp://{user}@{address}/%2f"), ConnectionProperties::default()).await
}

/// A channel whose publishes are confirmed, through a node that does not lead.
async fn channel_of_a_follower(cluster: &TestCluster) -> (Connection, Channel) {
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    channel_of(cluster.nodes().iter().find(|node| node.id() != leader).unwrap()).await
}

/// The same through this node.
pub async fn channel_of(node: &LocalNode) -> (Connection, Channel) {
    let connection = connect(&node.amqp_address(), "guest:guest").await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    (connection, channel)
}

/// So that a node gives up on its clients when they hold it up, and not when its machine is slow.
pub const PATIENT_STOP: (&str, &str) = ("DWELL_STOP_TIMEOUT_MS", "30000");

/// Stops a node, which is to give up on nothing.
pub async fn stop_in_order(node: &LocalNode) {
    node.stop().await.unwrap();
    let log = std::fs::read_to_string(node.log_path()).unwrap();
    for warning in ["left to its session timeout", "have not left yet", "still under way"] {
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

/// How many messages are.
async fn ready(channel: &Channel, queue: &str) -> lapin::Result<u32> {
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    Ok(channel.queue_declare(queue.into(), passive, FieldTable::default()).await?.message_count())
}

async fn consume(channel: &Channel, queue: &str, options: BasicConsumeOptions) -> lapin::Consumer {
    channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await.unwrap()
}

/// The next so many, by a consumer of its own that leaves them unacknowledged.
async fn take(channel: &Channel, queue: &str, count: usize) -> Vec<lapin::message::Delivery> {
    let mut consumer = consume(channel, queue, BasicConsumeOptions::default()).await;
    let taking = consumer.by_ref().take(count).map(Result::unwrap).collect();
    let taken = tokio::time::timeout(READY_TIMEOUT, taking).await.unwrap();
    channel.basic_cancel(consumer.tag(), Default::default()).await.unwrap();
    taken
}

/// True if it is confirmed.
pub async fn publish(channel: &Channel, queue: &str, body: &str, properties: BasicProperties) -> bool {
    publish_to(channel, "", queue, body, properties).await
}

async fn publish_to(channel: &Channel, exchange: &str, key: &str, body: &str, properties: BasicProperties) -> bool {
    let options = BasicPublishOptions::default();
    let confirm = channel.basic_publish(exchange.into(), key.into(), options, body.as_bytes(), properties).await;
    confirm.unwrap().await.unwrap().is_ack()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_outlives_the_leader_and_nothing_confirmed_is_lost() {
    const MESSAGES: usize = 1500;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = channel_of_a_follower(&cluster).await;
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
            assert!(*times == 1 || delivery.redelivered, "a message came again, and was not said to");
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
async fn messages_with_times_of_their_own_become_dead_letters_in_the_order_of_those() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    declare(&channel, "work", &[]).await;
    let letters = [("x-dead-letter-exchange", text("")), ("x-dead-letter-routing-key", text("work"))];
    declare(&channel, "parked", &letters).await;
    // Sent together: their times begin when they are stored.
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
async fn what_came_by_amqp_can_be_recalled_and_read_by_the_api_and_the_other_way_round() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    let client = cluster.client();
    declare(&channel, "mail", &[]).await;
    let headers =
        |delay_ms| table(&[("x-delay", AMQPValue::LongInt(delay_ms)), ("kind", AMQPValue::LongString("offer".into()))]);
    let later = BasicProperties::default().with_message_id("m1".into()).with_headers(headers(3_600_000));
    assert!(publish(&channel, "mail", "in an hour", later).await);
    let recalled = client.recall(Target::message_id("mail", "m1")).await.unwrap();
    assert_eq!(recalled.revised[0].outcome, RevisionOutcome::Done);

    let soon = BasicProperties::default().with_content_type("text/plain".into()).with_headers(headers(100));
    assert!(publish(&channel, "mail", "soon", soon).await);
    let mut consumer = client.consume("mail", ConsumeOptions::default()).await.unwrap();
    let delivery = consumer.next().await.unwrap().unwrap();
    assert!(delivery.ready_at_ms - delivery.published_at_ms >= 100);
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
async fn only_users_get_in_where_there_are_some_by_password_or_token() {
    let secrets = tempfile::tempdir().unwrap();
    let [password, keys] = ["password", "jwks.json"].map(|name| secrets.path().join(name));
    let issuer = Issuer::new();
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
    // The first user is made when there is a leader.
    until("the first user gets in", async || connect(&address, "admin:the%20first%20password").await.is_ok()).await;
    // The last of them is made to wait for a second, as on a busy node any may have to.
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
    // The token says who it is, whatever the name.
    let connection = connect(&address, &format!("anybody:{}", token("worker"))).await.unwrap();
    declare(&connection.create_channel().await.unwrap(), "worker-jobs", &[]).await;
    connection.update_secret(token("worker").into(), "renewed".into()).await.unwrap();
    declare(&connection.create_channel().await.unwrap(), "worker-mail", &[]).await;
    let refused = connection.update_secret(token("admin").into(), "".into()).await.unwrap_err().to_string();
    assert!(refused.contains("NOT_ALLOWED"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_celery_delays_is_one_message_in_its_queue() {
    const DELAY_S: i64 = 5000;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    let client = cluster.client();
    for (exchange, queue) in [("celery_delayed_delivery", "tasks"), ("celery_delayed_27", "late")] {
        let options = ExchangeDeclareOptions::default();
        channel.exchange_declare(exchange.into(), ExchangeKind::Topic, options, FieldTable::default()).await.unwrap();
        declare(&channel, queue, &[]).await;
        let (key, options) = (format!("#.{queue}"), QueueBindOptions::default());
        channel.queue_bind(queue.into(), exchange.into(), key.into(), options, FieldTable::default()).await.unwrap();
    }
    let digits: String = format!("{DELAY_S:028b}").chars().flat_map(|digit| [digit, '.']).collect();
    for queue in ["tasks", "late"] {
        let properties = BasicProperties::default().with_message_id(queue.into());
        assert!(publish_to(&channel, "celery_delayed_27", &(digits.clone() + queue), "task", properties).await);
    }
    let task = client.messages_by_id("tasks", "tasks").next().await.unwrap().unwrap();
    assert_eq!(task.ready_at_ms - task.published_at_ms, DELAY_S * 1000);
    // Where nobody waits for it at the end, it goes step by step: the first one leads to a queue here.
    assert!(channel.basic_get("late".into(), BasicGetOptions::default()).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_go_before_others_and_exclusive_ones_have_none_beside_them() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, channel) = channel_of_a_follower(&cluster).await;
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
async fn a_channel_does_what_it_is_asked_in_order() {
    const MESSAGES: usize = 300;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (connection, _) = channel_of_a_follower(&cluster).await;
    let channel = connection.create_channel().await.unwrap();
    let (exchange, nothing) = (ExchangeDeclareOptions::default(), FieldTable::default());
    channel.exchange_declare("news".into(), ExchangeKind::Fanout, exchange, nothing.clone()).await.unwrap();
    declare(&channel, "all", &[]).await;
    let bind = async || {
        let options = QueueBindOptions::default();
        channel.queue_bind("all".into(), "news".into(), "".into(), options, FieldTable::default()).await.unwrap();
    };
    // Without confirms nobody waits for them but the channel.
    let publish_all = async || {
        for _ in 0..MESSAGES {
            let (options, properties) = (BasicPublishOptions::default(), BasicProperties::default());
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
async fn headers_may_fill_a_frame_and_a_queue_is_empty_whose_last_message_is_held() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    declare(&channel, "errors", &[]).await;
    // As long as the stack traces that Spring puts into dead letters.
    let trace = AMQPValue::LongString("x".repeat(111_000).into());
    let headers = table(&[("x-exception-stacktrace", trace.clone()), ("z", AMQPValue::LongString("order".into()))]);
    assert!(publish(&channel, "errors", "7", BasicProperties::default().with_headers(headers)).await);
    let delete = async || {
        let options = QueueDeleteOptions { if_empty: true, ..QueueDeleteOptions::default() };
        channel.queue_delete("errors".into(), options).await
    };
    let client = cluster.client();
    let error = client.browse("errors", MessageState::Ready, BrowseOptions::default()).next().await.unwrap().unwrap();
    assert_eq!(error.message.unwrap().headers, [("z".to_owned(), "order".to_owned())].into());
    let got = channel.basic_get("errors".into(), BasicGetOptions::default()).await.unwrap().unwrap();
    assert_eq!(got.properties.headers().as_ref().unwrap().inner()["x-exception-stacktrace"], trace);
    delete().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_goes_by_the_keys_in_its_headers_too_and_once_to_a_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let connection = connect(&cluster.nodes()[0].amqp_address(), "guest:guest").await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    for queue in ["eu", "us", "audit"] {
        declare(&channel, queue, &[]).await;
        let (exchange, options) = ("amq.direct".into(), QueueBindOptions::default());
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
