//! Namespace isolation on real servers: permissions, quotas, metrics and the KEDA scaler.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_client::{
    Client, ClientOptions, ConsumeOptions, Error, NamespaceSettings, Permission, PublishMessage, QueueSettings,
    ScheduleDefinition, Transaction,
};
use dwell_proto::externalscaler::external_scaler_client::ExternalScalerClient;
use dwell_proto::externalscaler::{GetMetricsRequest, ScaledObjectRef};
use dwell_proto::{metadata, v1};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster, now_ms, until};
use dwell_test_support::login::known;
use dwell_test_support::raw::{RawClient, message};
use futures::StreamExt as _;
use futures::future::join_all;
use tonic::{Code, Request, Status};

const PASSWORD: &str = "the first password";
const SHOP: &str = "shop";
const QUEUE: &str = "orders";

/// Starts three nodes with authentication enabled, and logs in as the administrator.
async fn with_users() -> (TestCluster, Client, tempfile::TempDir) {
    let secret = tempfile::tempdir().unwrap();
    let file = secret.path().join("password");
    std::fs::write(&file, PASSWORD).unwrap();
    let users = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.to_str().unwrap())];
    let cluster = TestCluster::start(&[users, STEADY].concat()).await.unwrap();
    let admin = logged_in(&cluster, "admin").await;
    (cluster, admin, secret)
}

async fn logged_in(cluster: &TestCluster, user: &str) -> Client {
    let client = Client::connect_with(cluster.client_addresses(), ClientOptions::default().login(user, PASSWORD));
    let client = client.unwrap();
    known(&client).await;
    client
}

fn on(pattern: &str) -> Permission {
    Permission {
        configure: pattern.into(),
        write: pattern.into(),
        read: pattern.into(),
        recall: pattern.into(),
        ..Default::default()
    }
}

/// Declares the queue, retrying until the user's new permission has propagated to the namespace's leader.
async fn declare_when_permitted(client: &Client) {
    let declared = async || client.declare_queue(QUEUE, QueueSettings::default()).await.is_ok();
    until("the permission takes effect", declared).await;
}

fn in_shop<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(metadata::NAMESPACE, SHOP.parse().unwrap());
    request
}

async fn raw(cluster: &TestCluster) -> RawClient {
    RawClient::connect(&cluster.client_addresses()[0]).await.unwrap()
}

/// Returns the sum of a metric series across all nodes.
async fn metric_sum(cluster: &TestCluster, series: &str) -> f64 {
    let mut sum = 0.0;
    for node in cluster.nodes() {
        let (code, text) = node.http_get("/metrics").await.unwrap();
        assert_eq!(code, 200, "{text}");
        let values = text.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        sum += values.map(|value| value.parse::<f64>().unwrap()).sum::<f64>();
    }
    sum
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_is_scoped_to_its_namespace_and_deleted_with_it() {
    let (cluster, admin, _secret) = with_users().await;
    admin.create_namespace(SHOP, NamespaceSettings::default()).await.unwrap();
    admin.with_namespace(SHOP).declare_queue("own", QueueSettings::default()).await.unwrap();

    // Administrators have only the permissions that they were granted.
    admin.with_namespace(SHOP).set_permission("admin", Permission::default()).await.unwrap();
    let denied = admin.with_namespace(SHOP).declare_queue(QUEUE, QueueSettings::default()).await.unwrap_err();
    assert!(matches!(denied, Error::PermissionDenied(_)), "{denied}");
    assert!(denied.to_string().ends_with("to configure `orders` in namespace `shop`"), "{denied}");

    admin.with_namespace(SHOP).add_user("ann", Some(PASSWORD.into()), false, on(QUEUE), None).await.unwrap();
    let ann = logged_in(&cluster, "ann").await;
    let shop = ann.with_namespace(SHOP);
    declare_when_permitted(&shop).await;
    assert!(matches!(ann.declare_queue(QUEUE, QueueSettings::default()).await, Err(Error::PermissionDenied(_))));
    assert!(matches!(ann.delete_namespace(SHOP).await, Err(Error::PermissionDenied(_))));
    assert_eq!(ann.list_namespaces().await.unwrap().len(), 2);
    let listed = admin.list_users().await.unwrap().into_iter().find(|user| user.name == "ann").unwrap();
    assert_eq!((listed.permission, &listed.namespaces[SHOP]), (Some(Permission::default()), &on(QUEUE)));

    // A schedule must fire only while its owner has write permission, even though users are stored in a different Raft
    // group than the schedule.
    let tick = ScheduleDefinition::every(Duration::from_millis(200)).message(PublishMessage::new(QUEUE, "tick"));
    shop.declare_schedule(QUEUE, tick).await.unwrap();
    let mut consumer = shop.consume(QUEUE, ConsumeOptions::default()).await.unwrap();
    tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap();
    admin.with_namespace(SHOP).set_permission("ann", Permission::default()).await.unwrap();
    let ended = async { consumer.filter_map(async |delivery| delivery.err()).boxed().next().await };
    let ended = tokio::time::timeout(READY_TIMEOUT, ended).await.unwrap();
    assert!(matches!(ended, Some(Error::PermissionDenied(_))), "{ended:?}");
    until("the schedule is paused", async || admin.with_namespace(SHOP).list_schedules("").await.unwrap()[0].paused)
        .await;

    // The call to delete the namespace must complete normally, even though it revokes the caller's own permissions in
    // that namespace.
    admin.with_namespace(SHOP).set_permission("admin", on(".*")).await.unwrap();
    assert!(admin.delete_namespace(SHOP).await.unwrap());
    assert!(admin.list_users().await.unwrap().iter().all(|user| user.namespaces.is_empty()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_namespace_refuses_new_publishes_but_confirms_retries() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let shop = cluster.client().with_namespace(SHOP);
    shop.create_namespace(SHOP, NamespaceSettings::default().messages_max(3)).await.unwrap();
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let messages = raw(&cluster).await.messages;
    let publish = async |queue: &str, sequence: u64| {
        let producer =
            (sequence > 0).then(|| v1::ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
        let request = v1::PublishRequest { messages: vec![message(queue, "", None); 3], producer };
        messages.clone().publish(in_shop(request)).await.map(|answer| answer.into_inner().results)
    };
    assert_eq!(publish(QUEUE, 1).await.unwrap()[0].handle.as_ref().unwrap().namespace, SHOP);

    // Poll until the leader updates the quota usage. Publish to a nonexistent queue, so that polling does not store
    // more messages.
    let is_full = async || publish("none", 0).await.unwrap_err().code() == Code::ResourceExhausted;
    until("the namespace is full", is_full).await;
    let refused = publish(QUEUE, 2).await.unwrap_err();
    assert!(refused.message().contains("`shop` has reached its quota of messages (3 used, limit 3)"), "{refused}");
    assert!(publish(QUEUE, 1).await.unwrap()[0].duplicate);
    let transaction = Transaction::new().publish(PublishMessage::new(QUEUE, ""));
    assert!(matches!(shop.transact(transaction).await, Err(Error::ResourceExhausted(_))));
    assert_eq!(metric_sum(&cluster, r#"dwell_quota_refusals_total{quota="messages"}"#).await, 3.0);

    let publisher = shop.publisher(Default::default());
    let waiting = publisher.submit_one(PublishMessage::new(QUEUE, "")).await.unwrap();
    let mut backpressure = publisher.backpressure();
    tokio::time::timeout(READY_TIMEOUT, backpressure.wait_for(Option::is_some)).await.unwrap().unwrap();
    let first = shop.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap();
    shop.transact(Transaction::new().ack(&first[0])).await.unwrap();
    waiting.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_namespace_accepts_requests_that_add_no_message() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let shop = cluster.client().with_namespace(SHOP);
    shop.create_namespace(SHOP, NamespaceSettings::default().messages_max(1)).await.unwrap();
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let replace = async |queue: &'static str, body: &'static str| {
        let message = PublishMessage::new(queue, body).message_id("key").on_conflict(v1::ConflictAction::Replace);
        shop.transact(Transaction::new().publish(message)).await
    };
    replace(QUEUE, "old").await.unwrap();
    let is_full = async || matches!(replace("none", "").await, Err(Error::ResourceExhausted(_)));
    until("the namespace is full", is_full).await;
    replace(QUEUE, "larger").await.unwrap();

    let running = shop.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap();
    let chain = || Transaction::new().ack(&running[0]).publish(PublishMessage::new(QUEUE, "the next job"));
    let fork = chain().publish(PublishMessage::new(QUEUE, ""));
    assert!(matches!(shop.transact(fork).await, Err(Error::ResourceExhausted(_))));
    shop.transact(chain()).await.unwrap();
    assert!(matches!(shop.transact(chain()).await, Err(Error::FailedPrecondition(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_declarations_respect_the_queue_quota() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let shop = cluster.client().with_namespace(SHOP);
    shop.create_namespace(SHOP, NamespaceSettings::default().queues_max(5)).await.unwrap();
    let declared =
        join_all((0..20).map(|number| shop.declare_queue(format!("q{number}"), QueueSettings::default()))).await;
    let refused = declared.iter().filter(|outcome| matches!(outcome, Err(Error::ResourceExhausted(_))));
    let queues = shop.list_queues("").await.unwrap();
    assert_eq!((queues.len(), refused.count()), (5, 15));
    shop.declare_queue(&queues[0].name, QueueSettings::default()).await.unwrap();
    shop.delete_queue(&queues[0].name, false, false).await.unwrap();
    shop.declare_queue("instead", QueueSettings::default()).await.unwrap();
    assert!(shop.declare_queue("more", QueueSettings::default()).await.is_err());
    shop.update_namespace(SHOP, NamespaceSettings::default().queues_max(0)).await.unwrap();
    until("the quota is gone", async || shop.declare_queue("more", QueueSettings::default()).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_are_per_namespace_and_counters_survive_namespace_deletion() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    client.create_namespace(SHOP, NamespaceSettings::default().replicas(1)).await.unwrap();
    for (client, count) in [(client.clone(), 2), (client.with_namespace(SHOP), 5)] {
        client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        client.publish(vec![PublishMessage::new(QUEUE, ""); count]).await.unwrap();
    }
    until("all replicas have the messages", async || {
        metric_sum(&cluster, "dwell_node_messages").await == 3.0 * 2.0 + 5.0
    })
    .await;
    let stored = r#"dwell_publish_messages_total{outcome="stored"}"#;
    for (series, sum) in [
        (r#"dwell_queue_messages{namespace="shop",queue="orders",state="ready"}"#, 5.0),
        (r#"dwell_queue_messages{namespace="default",queue="orders",state="ready"}"#, 6.0),
        (r#"dwell_namespace_is_leader{namespace="shop"}"#, 1.0),
        ("dwell_raft_is_leader", 1.0),
        ("dwell_node_replicas", 4.0),
        (stored, 7.0),
    ] {
        assert_eq!(metric_sum(&cluster, series).await, sum, "{series}");
    }
    client.delete_namespace(SHOP).await.unwrap();
    until("the replica is gone", async || metric_sum(&cluster, "dwell_node_replicas").await == 3.0).await;
    assert_eq!(metric_sum(&cluster, stored).await, 7.0);
}

/// Queries one node's KEDA scaler for the message count, authenticating as `user`. Like KEDA itself, this function
/// sends no `dwell-namespace` metadata.
async fn scaled(address: &str, user: &str, namespace: &str) -> Result<i64, Status> {
    let keys = [("queue", QUEUE), ("messagesPerReplica", "5"), ("namespace", namespace)];
    let scaler_metadata = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let object = ScaledObjectRef { name: "workers".into(), namespace: "pods".into(), scaler_metadata };
    let mut request =
        Request::new(GetMetricsRequest { scaled_object_ref: Some(object), metric_name: "dwell-messages".into() });
    let login = format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{PASSWORD}")));
    request.metadata_mut().insert("authorization", login.parse().unwrap());
    let mut scaler = ExternalScalerClient::connect(format!("http://{address}")).await.unwrap();
    Ok(scaler.get_metrics(request).await?.into_inner().metric_values[0].metric_value)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scaler_requires_read_permission_in_the_named_namespace() {
    let (cluster, admin, _secret) = with_users().await;
    admin.create_namespace(SHOP, NamespaceSettings::default().replicas(1)).await.unwrap();
    admin.add_user("eve", Some(PASSWORD.into()), false, on(QUEUE), None).await.unwrap();
    admin.with_namespace(SHOP).add_user("ann", Some(PASSWORD.into()), false, on(QUEUE), None).await.unwrap();
    let shop = logged_in(&cluster, "ann").await.with_namespace(SHOP);
    declare_when_permitted(&shop).await;
    shop.publish(vec![PublishMessage::new(QUEUE, ""); 4]).await.unwrap();

    let host = admin.describe_namespace(SHOP).await.unwrap().node_ids[0];
    let [here, elsewhere] = [host, host % 3 + 1].map(|node| cluster.node(node).unwrap().client_address());
    assert_eq!(scaled(&here, "ann", SHOP).await.unwrap(), 4);
    assert_eq!(scaled(&here, "ann", "default").await.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(scaled(&here, "eve", SHOP).await.unwrap_err().code(), Code::PermissionDenied);
    until("a node without a replica forwards the call", async || scaled(&elsewhere, "ann", SHOP).await.ok() == Some(4))
        .await;
    assert_eq!(scaled(&elsewhere, "eve", SHOP).await.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_does_not_fire_for_a_user_who_was_removed_while_its_node_was_down() {
    let (cluster, admin, _secret) = with_users().await;
    admin.create_namespace(SHOP, NamespaceSettings::default().replicas(1)).await.unwrap();
    let shop = admin.with_namespace(SHOP);
    shop.set_permission("admin", on(".*")).await.unwrap();
    shop.add_user("ann", Some(PASSWORD.into()), false, on(QUEUE), None).await.unwrap();
    let ann = logged_in(&cluster, "ann").await.with_namespace(SHOP);
    declare_when_permitted(&ann).await;
    let tick = ScheduleDefinition::every(Duration::from_millis(200)).message(PublishMessage::new(QUEUE, "tick"));
    ann.declare_schedule(QUEUE, tick).await.unwrap();
    until("the schedule fires", async || shop.queue_counts(QUEUE).await.unwrap().ready > 0).await;

    let host = cluster.node(admin.describe_namespace(SHOP).await.unwrap().node_ids[0]).unwrap();
    // Wait for the `CLOCK` file. Without it, the restarted node would not have the cluster time and could not commit
    // writes while the other nodes are down.
    until("the node has stored the time", async || host.data_directory().join("CLOCK").exists()).await;
    host.stop().await.unwrap();
    admin.remove_user("ann").await.unwrap();
    let removed_at = now_ms() as i64;
    cluster.kill_all().await.unwrap();
    host.start().unwrap();
    let leads = |(_, metrics): (u16, String)| metrics.contains(r#"dwell_namespace_is_leader{namespace="shop"} 1"#);
    until("the node leads the namespace on its own", async || host.http_get("/metrics").await.is_ok_and(leads)).await;
    cluster.start_all().unwrap();
    until("the schedule is paused", async || shop.list_schedules("").await.is_ok_and(|all| all[0].paused)).await;
    let fired = shop.receive(QUEUE, 1000, Duration::ZERO).await.unwrap();
    assert!(fired.iter().map(|delivery| delivery.published_at_ms).max().unwrap() < removed_at);
}
