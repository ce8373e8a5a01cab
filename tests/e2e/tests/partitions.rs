//! A partitioned namespace, as its clients see it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dwell_client::{
    Client, ClientOptions, ConsumeOptions, Consumer, Delivery, ExchangeSettings, Filter, NamespaceSettings, Permission,
    PublishMessage, QueueSettings, ScheduleDefinition, Selection, Target,
};
use dwell_proto::metadata;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{self, ErrorReason, MutationOutcome};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, now_ms, until};
use dwell_test_support::login::known;

pub const QUEUE: &str = "orders";
pub const PARTITIONS: u32 = 3;
const HOUR: Duration = Duration::from_secs(3600);

/// Creates the namespace `shop` with [`QUEUE`].
pub async fn shop(client: &Client, mut settings: NamespaceSettings) -> Client {
    settings.partitions = PARTITIONS;
    client.create_namespace("shop", settings).await.unwrap();
    let shop = client.with_namespace("shop");
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    shop
}

/// Returns a message whose ID and body are `id`.
pub fn keyed(id: usize) -> PublishMessage {
    PublishMessage::new(QUEUE, id.to_string()).message_id(id.to_string())
}

pub fn partition_of(delivery: &Delivery) -> u64 {
    delivery.handle.sequence % u64::from(PARTITIONS)
}

pub async fn next(consumer: &mut Consumer) -> Delivery {
    tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap()
}

async fn start() -> (TestCluster, Client) {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default()).await;
    (cluster, shop)
}

#[tokio::test]
async fn operations_by_id_by_handle_and_by_filter_are_exact() {
    let (_cluster, shop) = start().await;
    let published = shop.publish((0..30).map(|id| keyed(id).delay(HOUR)).collect()).await.unwrap();
    let handles: Vec<_> = published.iter().map(|it| it.handle.clone()).collect();
    let partitions: BTreeSet<_> = handles.iter().map(|handle| handle.sequence % u64::from(PARTITIONS)).collect();
    assert_eq!((partitions.len(), handles[0].namespace.as_str()), (3, "shop"));
    for (id, handle) in handles.iter().enumerate() {
        assert_eq!(shop.get_message(handle).await.unwrap().message.unwrap().message_id, id.to_string());
    }

    assert_eq!(shop.recall(Target::message_id(QUEUE, "0")).await.unwrap().outcome(), MutationOutcome::Done);
    let recalled = shop.recall(Target::sequences(QUEUE, handles[..10].iter().map(|it| it.sequence))).await.unwrap();
    let outcomes: Vec<_> = recalled.mutated.iter().map(|it| (it.handle.clone(), it.outcome)).collect();
    let outcome_of = |id| if id == 0 { MutationOutcome::Recalled } else { MutationOutcome::Done };
    assert_eq!(outcomes, (0..10).map(|id| (handles[id].clone(), outcome_of(id))).collect::<Vec<_>>());

    let twenties = Selection::matching(QUEUE, Filter::new().message_id_prefix("2"));
    assert_eq!(shop.recall_matching(twenties).await.unwrap().finish().await.unwrap().mutated, 10);
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().scheduled, 10);
    assert_eq!(shop.list_queues("").await.unwrap()[0].totals.unwrap().published, 30);
    assert_eq!(shop.delete_queue(QUEUE, false, false).await.unwrap(), 10);
}

#[tokio::test]
async fn a_prefetch_of_one_reaches_every_partition_and_groups_keep_their_order() {
    let (_cluster, shop) = start().await;
    let message = |number: usize| PublishMessage::new(QUEUE, number.to_string()).group(format!("g{}", number % 10));
    shop.publish((0..40).map(message).collect()).await.unwrap();

    let mut consumer = shop.consume(QUEUE, ConsumeOptions::default().credit(1)).await.unwrap();
    let mut groups = BTreeMap::<_, Vec<usize>>::new();
    for _ in 0..40 {
        let delivery = next(&mut consumer).await;
        assert_eq!(shop.queue_counts(QUEUE).await.unwrap().leased, 1);
        groups
            .entry(delivery.group.clone())
            .or_default()
            .push(str::from_utf8(&delivery.message.body).unwrap().parse().unwrap());
        delivery.ack().await.unwrap();
    }
    assert!(groups.values().all(|numbers| numbers.len() == 4 && numbers.is_sorted()), "{groups:?}");

    // The consumer has found every partition empty, so it must be woken.
    let due_ms = now_ms() + 200;
    shop.publish_one(keyed(1).delay(Duration::from_millis(200))).await.unwrap();
    next(&mut consumer).await;
    assert!(now_ms() >= due_ms);

    consumer.close().await.unwrap();
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 1);
}

#[tokio::test]
async fn a_long_poll_finds_a_message_in_any_partition() {
    let (_cluster, shop) = start().await;
    assert!(shop.receive(QUEUE, 5, Duration::ZERO).await.unwrap().is_empty());
    for id in 0..8 {
        shop.publish_one(keyed(id).delay(Duration::from_millis(50))).await.unwrap();
        let received = shop.receive(QUEUE, 5, READY_TIMEOUT).await.unwrap();
        assert_eq!(received[0].message.body, id.to_string());
        received[0].ack().await.unwrap();
    }
}

#[tokio::test]
async fn schedules_live_in_the_partition_of_their_name() {
    let (_cluster, shop) = start().await;
    let definition = |id: &str| ScheduleDefinition::every(HOUR).message(PublishMessage::new(QUEUE, "").message_id(id));
    let names: Vec<_> = (0..8).map(|number| format!("s{number}")).collect();
    for name in &names {
        let id = format!("{{{name}}}run");
        shop.declare_schedule(name, definition(&id)).await.unwrap();
        shop.trigger_schedule(name).await.unwrap();
        assert_eq!(shop.recall(Target::message_id(QUEUE, id)).await.unwrap().outcome(), MutationOutcome::Done);
    }
    assert_eq!(shop.list_schedules("").await.unwrap().into_iter().map(|it| it.name).collect::<Vec<_>>(), names);
    assert_eq!(
        shop.declare_schedule("s9", definition("run")).await.unwrap_err().reason(),
        Some(ErrorReason::KeysDiffer)
    );
}

#[tokio::test]
async fn a_refused_part_does_not_stop_its_producer() {
    let (cluster, shop) = start().await;
    shop.declare_exchange("inner", ExchangeSettings::fanout().internal(true)).await.unwrap();
    let address = format!("http://{}", cluster.client_addresses()[0]);
    let mut raw = MessagesClient::connect(address).await.unwrap();

    for sequence in [1, 2] {
        let message = |id: usize| v1::PublishMessage {
            exchange: if (sequence, id) == (1, 0) { "inner" } else { "" }.into(),
            routing_key: QUEUE.into(),
            message: Some(v1::Message { message_id: id.to_string(), ..Default::default() }),
            ..Default::default()
        };
        let producer =
            v1::ProducerSequence { producer_id: "p".into(), sequence, close_on_error: true, ..Default::default() };
        let mut request = tonic::Request::new(v1::PublishRequest {
            messages: (0..10).map(message).collect(),
            producer: Some(producer),
        });
        request.metadata_mut().insert(metadata::NAMESPACE, "shop".parse().unwrap());

        let results = raw.publish(request).await.unwrap().into_inner().results;
        assert_eq!(results[0].outcome() == v1::PublishOutcome::Stored, sequence == 2);
    }
}

#[tokio::test]
async fn the_command_line_recalls_and_backs_up() {
    let (cluster, shop) = start().await;
    shop.publish((0..10).map(keyed).collect()).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let repository = directory.path().to_str().unwrap();

    for arguments in
        [&["--namespace", "shop", "recall", QUEUE, "--message-id", "3"][..], &["backup", "create", "--to", repository]]
    {
        let mut command = tokio::process::Command::new(binary().unwrap());
        let output = command.args(["--server", &cluster.client_addresses()[0]]).args(arguments).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 9);
}

#[tokio::test]
async fn length_limits_are_divided() {
    let (_cluster, shop) = start().await;
    shop.update_queue(QUEUE, QueueSettings::default().messages_max(8)).await.unwrap();
    assert!(shop.publish((0..100).map(keyed).collect()).await.is_err());

    let queue = shop.describe_queue(QUEUE).await.unwrap();
    assert_eq!(queue.counts.unwrap().ready, 9);
    assert_eq!([queue.settings, queue.own_settings].map(|it| it.unwrap().messages_max), [9, 8]);
}

#[tokio::test]
async fn what_cannot_be_exact_is_refused() {
    let (cluster, shop) = start().await;
    let differing = shop.publish_one(keyed(1).group("c7")).await.unwrap_err();
    assert_eq!(differing.reason(), Some(ErrorReason::KeysDiffer));

    let errors = [
        shop.declare_queue("limited", QueueSettings::default().concurrency_max(1)).await.map(drop),
        shop.delete_queue(QUEUE, true, false).await.map(drop),
        shop.consume(QUEUE, ConsumeOptions::default().priority(1)).await.map(drop),
    ];
    assert_eq!(errors.map(|result| result.unwrap_err().reason()), [Some(ErrorReason::NotPartitionable); 3]);

    let direct = cluster.client().with_namespace("shop#1").publish_one(keyed(1)).await.unwrap_err();
    assert!(direct.is_namespace_not_found(), "{direct}");
}

#[tokio::test]
async fn permissions_and_deletion_apply_to_the_whole_namespace() {
    const PASSWORD: &str = "a-shared-password";
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&secret, PASSWORD).unwrap();
    let environment =
        [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", secret.path().to_str().unwrap())];
    let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
    let log_in = |user| {
        Client::connect_with(cluster.client_addresses(), ClientOptions::default().login(user, PASSWORD)).unwrap()
    };
    let admin = log_in("admin");
    known(&admin).await;

    let shop = shop(&admin, NamespaceSettings::default()).await;
    let permission = Permission { write: QUEUE.into(), ..Permission::default() };
    shop.add_user("ada", Some(PASSWORD.into()), false, permission, None).await.unwrap();
    let ada = log_in("ada").with_namespace("shop");
    ada.publish((0..10).map(keyed).collect()).await.unwrap();

    // Nothing is stored, although only one part of the request is forbidden.
    let mixed = (10..20).map(keyed).chain([PublishMessage::new("payroll", "")]).collect();
    let denials = [ada.publish(mixed).await.map(drop), ada.receive(QUEUE, 1, Duration::ZERO).await.map(drop)];
    assert_eq!(denials.map(|result| result.unwrap_err().reason()), [Some(ErrorReason::PermissionDenied); 2]);
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 10);
    until("the totals are reported", async || admin.describe_namespace("shop").await.unwrap().messages == 10).await;

    assert!(admin.delete_namespace("shop").await.unwrap());
    assert_eq!(admin.list_namespaces().await.unwrap().len(), 1);
}
