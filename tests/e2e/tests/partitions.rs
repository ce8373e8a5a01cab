//! A partitioned namespace, as its clients see it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dwell_client::{
    Client, ClientOptions, ConsumeOptions, Consumer, Delivery, ExchangeSettings, Filter, NamespaceSettings, Permission,
    PublishMessage, PublisherOptions, QueueSettings, ScheduleDefinition, Selection, Target,
};
use dwell_local_cluster::LocalNode;
use dwell_proto::metadata;
use dwell_proto::v1::inventory_client::InventoryClient;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::queues_client::QueuesClient;
use dwell_proto::v1::{self, ErrorReason, MutationOutcome};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, now_ms, until};
use dwell_test_support::login::known;

use crate::manual_clock::TestServer;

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

/// Waits until each of three nodes has one partition, and returns the nodes in the order of their partitions.
pub async fn hosts(cluster: &TestCluster) -> Vec<&LocalNode> {
    let admin = cluster.client();
    let mut hosts = Vec::new();
    until("each node has one partition", async || {
        let partitions = admin.groups_of("shop").await.unwrap();
        hosts = partitions.into_iter().filter(|it| it.r#move.is_none()).flat_map(|it| it.node_ids).collect();
        BTreeSet::from_iter(&hosts).len() == 3
    })
    .await;
    hosts.into_iter().map(|node_id| cluster.node(node_id).unwrap()).collect()
}

pub fn partition_of(delivery: &Delivery) -> u64 {
    delivery.handle.sequence % u64::from(PARTITIONS)
}

pub async fn next(consumer: &mut Consumer) -> Delivery {
    tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap()
}

fn in_shop<M>(message: M) -> tonic::Request<M> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert(metadata::NAMESPACE, "shop".parse().unwrap());
    request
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
async fn pages_are_full_and_in_order_across_partitions() {
    let (cluster, shop) = start().await;
    shop.publish((0..25).rev().map(|id| keyed(id).delay(HOUR * (id as u32 + 1))).collect()).await.unwrap();

    let mut raw = InventoryClient::connect(format!("http://{}", cluster.client_addresses()[0])).await.unwrap();
    let state = v1::MessageState::Scheduled.into();
    let mut request = v1::BrowseMessagesRequest {
        queue: QUEUE.into(),
        state,
        page_size: 10,
        with_bodies: true,
        ..Default::default()
    };
    for ids in [0..10, 10..20, 20..25] {
        let page = raw.browse_messages(in_shop(request.clone())).await.unwrap().into_inner();
        let bodies: Vec<_> = page.messages.into_iter().map(|it| it.message.unwrap().body).collect();
        assert_eq!(bodies, Vec::from_iter(ids.map(|id| id.to_string())));
        request.page_token = page.next_page_token;
    }
    assert!(request.page_token.is_empty());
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
async fn consumers_samples_and_finished_jobs_cover_every_partition() {
    let (cluster, shop) = start().await;
    shop.publish((0..20).map(keyed).collect()).await.unwrap();
    let mut consumer = shop.consume(QUEUE, ConsumeOptions::default().credit(20)).await.unwrap();
    let mut deliveries = Vec::new();
    for _ in 0..20 {
        deliveries.push(next(&mut consumer).await);
    }
    assert_eq!(shop.list_consumers(QUEUE).await.unwrap().iter().map(|it| it.leases).collect::<Vec<_>>(), [20]);
    assert_eq!(shop.queue_samples(QUEUE).await.unwrap().last().unwrap().leased, 20);

    for delivery in deliveries {
        delivery.ack().await.unwrap();
    }
    let mut raw = InventoryClient::connect(format!("http://{}", cluster.client_addresses()[0])).await.unwrap();
    let mut jobs = Vec::new();
    let mut next_token = Some(String::new());
    while let Some(page_token) = next_token {
        let request = v1::ListFinishedJobsRequest { queue: QUEUE.into(), page_size: 3, page_token, outcomes: vec![] };
        let page = raw.list_finished_jobs(in_shop(request)).await.unwrap().into_inner();
        assert!(page.jobs.len() <= 3);
        jobs.extend(page.jobs.into_iter().map(|job| (job.ending.unwrap().at_ms, job.message_id)));
        next_token = Some(page.next_page_token).filter(|token| !token.is_empty());
    }
    assert!(jobs.is_sorted_by(|newer, older| newer.0 >= older.0), "{jobs:?}");
    assert_eq!([jobs.len(), BTreeSet::from_iter(jobs.iter().map(|job| &job.1)).len()], [20, 20]);
}

#[tokio::test]
async fn the_clocks_advance_together_and_a_queue_that_is_late_in_one_partition_is_listed_first() {
    let server = TestServer::start().await;
    let shop = shop(&server.client(), NamespaceSettings::default()).await;
    for queue in ["a", "b"] {
        shop.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }

    let now_ms = shop.advance_clock(Duration::ZERO).await.unwrap().cluster_time_ms;
    let now = std::time::UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs());
    let timer = |id: usize| PublishMessage::new("b", "").message_id(id.to_string()).due_at(now + 2 * HOUR);
    shop.publish((0..20).map(timer).collect()).await.unwrap();
    let in_last = (0..).find(|id: &usize| dwell_partitions::partition_of_key(&id.to_string(), 3) == 2).unwrap();
    shop.publish_one(keyed(in_last)).await.unwrap();
    shop.advance_clock(2 * HOUR - Duration::from_millis(1)).await.unwrap();
    assert_eq!(shop.queue_counts("b").await.unwrap().scheduled, 20);

    let mut raw = QueuesClient::connect(format!("http://{}", server.address)).await.unwrap();
    let mut names = Vec::new();
    let mut next_token = Some(String::new());
    while let Some(page_token) = next_token {
        let request = v1::ListQueuesRequest { page_size: 1, page_token, unhealthy_first: true, ..Default::default() };
        let page = raw.list_queues(in_shop(request)).await.unwrap().into_inner();
        names.extend(page.queues.into_iter().map(|queue| queue.name));
        next_token = Some(page.next_page_token).filter(|token| !token.is_empty());
    }
    assert_eq!(names, [QUEUE, "a", "b"]);

    let advanced = shop.advance_clock(Duration::from_millis(1)).await.unwrap();
    assert_eq!(shop.queue_counts("b").await.unwrap().ready, 20);
    assert_eq!(advanced.busy_queues.iter().filter(|queue| queue.name == "b").count(), 3);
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
        let request =
            in_shop(v1::PublishRequest { messages: (0..10).map(message).collect(), producer: Some(producer) });

        let results = raw.publish(request).await.unwrap().into_inner().results;
        assert_eq!(results[0].outcome() == v1::PublishOutcome::Stored, sequence == 2);
    }
}

#[tokio::test]
async fn a_message_that_would_expire_before_it_is_due_holds_up_no_other() {
    let (_cluster, shop) = start().await;
    let expiring = keyed(0).delay(HOUR).expires_at_ms(now_ms().cast_signed() + 1000);
    let publisher = shop.publisher(PublisherOptions::default());
    let messages = std::iter::once(expiring.clone()).chain((1..20).map(keyed));
    let results = futures::future::join_all(messages.map(|message| publisher.publish_one(message))).await;
    assert_eq!(results.iter().map(Result::is_ok).collect::<Vec<_>>(), Vec::from_iter((0..20).map(|id| id != 0)));

    // The coordinator cannot judge a message that may be a duplicate, so only its partition refuses it.
    let messages = std::iter::once(expiring.dedupe_id("0")).chain((1..20).map(keyed));
    let mut confirm = publisher.publish(messages.collect()).await.unwrap();
    for (id, outcome) in confirm.outcomes().await.unwrap().into_iter().enumerate() {
        let partition_of = |id: usize| dwell_partitions::partition_of_key(&id.to_string(), 3);
        assert_eq!(outcome.stored().is_ok(), partition_of(id) != partition_of(0), "{id}");
    }
    publisher.publish_one(keyed(20)).await.unwrap();
}

#[tokio::test]
async fn no_refusal_tells_a_stream_that_a_stored_request_has_failed() {
    const AFTER_A_REFUSAL: u64 = 2;
    let (cluster, shop) = start().await;
    shop.declare_queue("gone", QueueSettings::default()).await.unwrap();
    let mut raw = MessagesClient::connect(format!("http://{}", cluster.client_addresses()[0])).await.unwrap();
    let (mut sender, requests) = futures::channel::mpsc::unbounded();
    let mut responses = raw.publish_stream(in_shop(requests)).await.unwrap().into_inner();

    let mut exchange = async |producer_id: &str, first: u64, queues: &[&str]| {
        for (sequence, queue) in (first..).zip(queues) {
            let producer_id = producer_id.into();
            let producer = v1::ProducerSequence { producer_id, sequence, close_on_error: true, ..Default::default() };
            let message = Some(v1::Message::default());
            let messages = vec![v1::PublishMessage { routing_key: (*queue).into(), message, ..Default::default() }];
            let publish = Some(v1::PublishRequest { messages, producer: Some(producer) });
            let follows_refusal = first == AFTER_A_REFUSAL;
            sender.start_send(v1::PublishStreamRequest { publish, follows_refusal, ..Default::default() }).unwrap();
        }

        let mut outcomes = Vec::new();
        for _ in queues {
            outcomes.push(match responses.message().await.unwrap().unwrap().outcome.unwrap() {
                Outcome::Confirmed(response) => Ok(response.results[0].outcome()),
                Outcome::Refused(failure) => Err(failure.reason()),
            });
        }
        outcomes
    };

    let stored = Ok(v1::PublishOutcome::Stored);
    let ended = [Err(ErrorReason::QueueNotFound), Err(ErrorReason::ProducerEnded)];
    assert_eq!(exchange("p", 1, &[QUEUE, "missing", QUEUE]).await, [stored, ended[0], ended[1]]);
    assert_eq!(exchange("from another stream", AFTER_A_REFUSAL, &[QUEUE]).await, [ended[1]]);
    assert_eq!(exchange("q", 1, &[QUEUE, "gone"]).await, [stored; 2]);

    // This refusal cannot be foreseen, so the next request may already be on its way.
    shop.delete_queue("gone", false, false).await.unwrap();
    let outcomes = exchange("q", 3, &["gone", QUEUE]).await;
    assert!(outcomes == ended || outcomes == [Ok(v1::PublishOutcome::Rejected), stored], "{outcomes:?}");
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 2 + u64::from(outcomes[1].is_ok()));
}

#[tokio::test]
async fn the_command_line_recalls_scrubs_and_backs_up() {
    let (cluster, shop) = start().await;
    shop.publish((0..10).map(keyed).collect()).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let repository = directory.path().to_str().unwrap();

    for arguments in [
        &["--namespace", "shop", "recall", QUEUE, "--message-id", "3"][..],
        &["--namespace", "shop", "cluster", "scrub"],
        &["backup", "create", "--to", repository],
    ] {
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
        shop.load_time_zones("own", Vec::new()).await.map(drop),
    ];
    assert_eq!(errors.map(|result| result.unwrap_err().reason()), [Some(ErrorReason::NotPartitionable); 4]);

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

    let names = |listed: Vec<v1::Namespace>| listed.into_iter().map(|it| it.name).collect::<Vec<_>>();
    assert_eq!(names(admin.list_namespaces().await.unwrap()), ["default", "shop"]);
    assert_eq!(names(admin.list_groups().await.unwrap()), ["default", "shop#0", "shop#1", "shop#2"]);

    assert!(admin.delete_namespace("shop").await.unwrap());
    assert_eq!(admin.list_groups().await.unwrap().len(), 1);
}
