//! A partitioned namespace whose nodes fail.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, NamespaceSettings, PublisherOptions, QueueSettings};
use dwell_test_support::environment::{TestCluster, binary, patient, until};
use futures::future::try_join_all;
use tokio::task::JoinSet;

use crate::partitions::{QUEUE, hosts, keyed, next, partition_of, shop};
use crate::slow::backup::{Fresh, create};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_publish_is_stored_once_while_leaders_and_coordinators_are_killed() {
    const ROUND: usize = 300;
    let cluster = TestCluster::start(&[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default().replicas(3)).await;
    let publisher = shop.publisher(PublisherOptions::default());
    let mut consumer = shop.consume(QUEUE, ConsumeOptions::default().credit(100)).await.unwrap();

    for (round, node) in cluster.nodes().iter().enumerate() {
        let ids = round * ROUND..(round + 1) * ROUND;
        let publishing = try_join_all(ids.clone().map(|id| publisher.publish_one(keyed(id))));
        let consuming = async {
            let mut missing: BTreeSet<_> = ids.map(|id| id.to_string()).collect();
            let mut acks = JoinSet::new();
            while !missing.is_empty() {
                let delivery = next(&mut consumer).await;
                if missing.remove(&delivery.message.message_id) && missing.len() == ROUND - 10 {
                    node.kill().await.unwrap();
                }
                // An ack that the kill interrupts has an unknown outcome.
                acks.spawn(async move { delivery.ack().await.is_ok() });
            }
            acks.join_all().await;
        };
        tokio::join!(publishing, consuming).0.unwrap();
        node.start().unwrap();
        until("the node is ready", async || node.not_ready_reason().await.is_none()).await;
    }
    assert_eq!(shop.describe_queue(QUEUE).await.unwrap().totals.unwrap().published, 3 * ROUND as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unavailable_partition_stops_no_other_and_catches_up() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let admin = cluster.client();
    shop(&admin, NamespaceSettings::default().replicas(1)).await.publish((0..60).map(keyed).collect()).await.unwrap();

    let hosts = hosts(&cluster).await;
    let victim = hosts[2];
    let survivor = hosts[1].client_address();
    let shop = Client::connect_with([survivor], patient().namespace("shop")).unwrap();
    victim.kill().await.unwrap();

    // A worker can start.
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let mut consumer = shop.consume(QUEUE, ConsumeOptions::default().credit(1)).await.unwrap();
    let elsewhere = (0..60).filter(|id| dwell_partitions::partition_of_key(&id.to_string(), 3) != 2).count();
    for _ in 0..elsewhere {
        next(&mut consumer).await.ack().await.unwrap();
    }

    // This call is given up, so no coordinator completes the change.
    let declaring = shop.declare_queue("later", QueueSettings::default());
    let decided = until("partition 0 has the queue", async || shop.list_queue_bindings("later").await.is_ok());
    tokio::select! {
        declared = declaring => panic!("{declared:?}"),
        () = decided => {}
    }

    // The change delays only the declarations that depend on it.
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let options = patient().namespace("shop").retry_deadline(Duration::from_secs(1));
    let hasty = Client::connect_with([hosts[1].client_address()], options).unwrap();
    let (declared, described, updated) = tokio::join!(
        hasty.declare_queue("later", QueueSettings::default()),
        hasty.describe_queue_partially("later"),
        hasty.update_queue(QUEUE, QueueSettings::default().messages_max(1000)),
    );
    assert!(declared.is_err() && described.is_err() && updated.is_err());

    hasty.describe_queue(QUEUE).await.unwrap_err();
    let partial = shop.describe_queue_partially(QUEUE).await.unwrap();
    assert_eq!(partial.missing_partitions, [2]);
    assert_eq!(partial.settings.unwrap().messages_max, 0, "the update must not join the changes that wait");

    victim.start().unwrap();
    assert_eq!(partition_of(&next(&mut consumer).await), 2);
    until("all partitions have the queue", async || shop.queue_counts("later").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_resumes_its_partitions_together_and_misses_none_silently() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    shop(&cluster.client(), NamespaceSettings::default()).await.publish((0..30).map(keyed).collect()).await.unwrap();
    let repository = tempfile::tempdir().unwrap();
    create(repository.path(), &cluster.client_addresses(), None).await.unwrap();

    let whole = Fresh::new(1);
    whole.restore(repository.path(), 1).await.unwrap();
    let shop = whole.start().await.with_namespace("shop");
    let mut resume = tokio::process::Command::new(binary().unwrap());
    resume.args(["--server", &whole.cluster.client_addresses()[0], "cluster", "resume"]);
    assert!(resume.output().await.unwrap().status.success());
    assert_eq!(shop.pause_status("shop").await.unwrap(), None);
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().ready, 30);

    let partial = Fresh::new(1);
    partial.restore_with(repository.path(), 1, &["--omit", "shop#1"]).await.unwrap();
    partial.start().await;
    let options = patient().namespace("shop").retry_deadline(Duration::from_secs(1));
    let shop = Client::connect_with(partial.cluster.client_addresses(), options).unwrap();
    assert!(shop.queue_counts(QUEUE).await.is_err(), "a count must not lack a partition");
}
