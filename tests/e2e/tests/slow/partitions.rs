//! A partitioned namespace whose nodes fail.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_backup::{Repository, Target as Point};
use dwell_client::{
    Client, ConsumeOptions, MutationOutcome, NamespaceSettings, PublisherOptions, QueueSettings, RestorePart,
    RestorePoint, Target,
};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, now_ms, patient, until};
use futures::future::try_join_all;
use futures::{TryStreamExt as _, stream};
use tokio::task::JoinSet;

use crate::command_line::Shell;
use crate::partitions::{QUEUE, hosts, keyed, next, partition_of, shop};
use crate::slow::backup::{Fresh, create};
use crate::slow::namespace_recovery::{salvage, wait_for_equal_digests};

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

    let shell = Shell { servers: cluster.client_addresses() };
    for (command, groups) in [("cluster digest", 4), ("cluster digest --namespace shop", 3)] {
        assert_eq!(shell.query(command).await.len(), 3 * groups, "{command}");
    }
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
    let decided =
        until("partition 0 has the queue", async || admin.describe_namespace("shop#0").await.unwrap().queues == 2);
    tokio::select! {
        declared = declaring => panic!("{declared:?}"),
        () = decided => {}
    }

    // The change delays only the declarations that depend on it.
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let options = patient().namespace("shop").retry_deadline(Duration::from_secs(1));
    let hasty = Client::connect_with([hosts[1].client_address()], options).unwrap();
    let (declared, described, updated, listed) = tokio::join!(
        hasty.declare_queue("later", QueueSettings::default()),
        hasty.describe_queue_partially("later"),
        hasty.update_queue(QUEUE, QueueSettings::default().messages_max(1000)),
        hasty.list_queue_bindings("later"),
    );
    assert!(declared.is_err() && described.is_err() && updated.is_err() && listed.is_err());

    hasty.describe_queue(QUEUE).await.unwrap_err();
    let partial = shop.describe_queue_partially(QUEUE).await.unwrap();
    assert_eq!(partial.missing_partitions, [2]);
    assert_eq!(partial.settings.unwrap().messages_max, 0, "the update must not join the changes that wait");

    victim.start().unwrap();
    assert_eq!(partition_of(&next(&mut consumer).await), 2);
    until("all partitions have the queue", async || shop.queue_counts("later").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_starts_while_partition_0_and_another_are_unavailable() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let admin = cluster.client();
    let mut settings = NamespaceSettings::default().replicas(1);
    settings.partitions = 6;
    admin.create_namespace("shop", settings).await.unwrap();
    admin.with_namespace("shop").declare_queue(QUEUE, QueueSettings::default()).await.unwrap();

    let mut victim = 0;
    until("each node has two partitions", async || {
        let groups = admin.groups_of("shop").await.unwrap();
        victim = groups[0].node_ids[0];
        let count_on = |node_id| groups.iter().filter(|it| it.r#move.is_none() && it.node_ids == [node_id]).count();
        (1..=3).all(|node_id| count_on(node_id) == 2)
    })
    .await;
    cluster.node(victim).unwrap().kill().await.unwrap();

    let survivor = cluster.node(victim % 3 + 1).unwrap().client_address();
    let shop = Client::connect_with([survivor], patient().namespace("shop")).unwrap();
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    shop.consume(QUEUE, ConsumeOptions::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_salvaged_partition_is_not_taken_for_its_namespace() {
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default().replicas(1)).await;
    shop.publish((0..30).map(keyed).collect()).await.unwrap();
    let survivor = hosts(&cluster).await.iter().position(|node| node.id() == 1).unwrap();
    wait_for_equal_digests(&cluster.client(), "default").await;

    cluster.kill_all().await.unwrap();
    for lost in [2, 3] {
        cluster.remove_node(lost).unwrap();
    }
    assert!(salvage(&cluster, &["--accept-loss"]).await.1);
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    let shell = Shell { servers: cluster.client_addresses() };
    let client = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    let partition = format!("shop#{survivor}");
    let warnings = client.leader_status().await.unwrap().health.unwrap().warnings;
    assert!(warnings.iter().any(|warning| warning.contains("has lost a partition")), "{warnings:?}");
    assert!(shell.run_ok("namespace describe shop").await.contains(&partition));

    let directory = tempfile::tempdir().unwrap();
    let repository = directory.path().to_str().unwrap();
    assert_eq!(shell.run(&format!("backup create --namespace shop --to {repository}")).await.0, Some(1));
    assert_eq!(shell.run(&format!("backup create --to {repository}")).await.0, Some(4));
    shell.run_ok(&format!("backup create --namespace {partition} --to {repository}")).await;
    shell.run_ok(&format!("namespace restore rescued --source {partition} --from {repository} --replicas 1")).await;
    let expected = (0..30).filter(|id| dwell_partitions::partition_of_key(&id.to_string(), 3) == survivor).count();
    assert_eq!(client.with_namespace("rescued").queue_counts(QUEUE).await.unwrap().ready, expected as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_resumes_or_omits_its_partitions_together() {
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
    partial.restore_with(repository.path(), 1, &["--omit", "shop#1"]).await.unwrap_err();
    let partial = Fresh::new(1);
    partial.restore_with(repository.path(), 1, &["--omit", "shop"]).await.unwrap();
    assert_eq!(partial.start().await.list_groups().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_restored_from_its_backup_and_from_the_archive() {
    let archive = tempfile::tempdir().unwrap();
    let backups = tempfile::tempdir().unwrap();
    let [archive, backups] = [&archive, &backups].map(|directory| directory.path().to_str().unwrap());
    let cluster = TestCluster::start(&[("DWELL_ARCHIVE_URL", archive)]).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let shop = shop(&cluster.client(), NamespaceSettings::default()).await;

    shop.publish((0..30).map(keyed).collect()).await.unwrap();
    shell.run_ok(&format!("backup create --namespace shop --to {backups}")).await;
    Fresh::new(1).restore(backups.as_ref(), 1).await.unwrap_err();
    shop.publish((30..40).map(keyed).collect()).await.unwrap();

    shell.run_ok(&format!("namespace restore older --source shop --from {backups}")).await;
    let repository = Repository::open(&archive.parse().unwrap(), None).await.unwrap();
    let published_ms = now_ms();
    until("every partition is archived", async || {
        let plans = repository.plan_namespace(&Point::Latest, "shop").await;
        plans.is_ok_and(|plans| plans.len() == 3 && plans.iter().all(|plan| plan.recovery_point_ms > published_ms))
    })
    .await;
    shell.run_ok(&format!("namespace restore newer --source shop --from {archive}")).await;

    for (name, messages) in [("older", 30), ("newer", 40)] {
        let restored = shop.with_namespace(name);
        assert_eq!(restored.pause_status(name).await.unwrap().unwrap().messages_due, messages);
        shell.run_ok(&format!("namespace resume {name}")).await;
        for id in 0..5 {
            let recalled = restored.recall(Target::message_id(QUEUE, id.to_string())).await.unwrap();
            assert_eq!(recalled.outcome(), MutationOutcome::RetryCancelled, "it was due before the restore");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_were_copied_around_a_declaration_agree_after_a_restore() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default()).await;
    let directory = tempfile::tempdir().unwrap();
    let repository = directory.path().to_str().unwrap();
    let shell = Shell { servers: cluster.client_addresses() };

    shell.run_ok(&format!("backup create --namespace shop --to {repository}")).await;
    shop.declare_queue("later", QueueSettings::default()).await.unwrap();
    shell.run_ok(&format!("backup create --namespace shop --to {repository}")).await;

    // Only partition 1 comes from the second backup.
    let repository = Repository::open(&repository.parse().unwrap(), None).await.unwrap();
    let ids: Vec<_> = repository.backups().await.unwrap().into_iter().map(|backup| backup.unwrap().id).collect();
    let mut parts = Vec::new();
    for (partition, id) in [&ids[0], &ids[1], &ids[0]].into_iter().enumerate() {
        let plan = repository.plan_namespace(&Point::Backup(id.clone()), "shop").await.unwrap().remove(partition);
        let base_index = plan.base.position.index;
        parts.push(RestorePart::NextPartition(RestorePoint { base_index, ..RestorePoint::default() }));
        parts.extend(plan.chunks().map_ok(RestorePart::Chunk).try_collect::<Vec<_>>().await.unwrap());
    }
    parts.push(RestorePart::End);
    let RestorePart::NextPartition(point) = parts.remove(0) else { unreachable!() };
    let mut settings = NamespaceSettings::default();
    settings.partitions = 3;
    shop.restore_namespace("mixed", settings, point, || stream::iter(parts.clone())).await.unwrap();

    let mixed = shop.with_namespace("mixed");
    mixed.declare_queue("newest", QueueSettings::default()).await.unwrap();
    shell.run_ok("namespace resume mixed").await;
    for queue in ["later", "newest"] {
        mixed.queue_counts(queue).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_continues_after_a_corrected_line_and_stores_each_line_once() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default()).await;
    let import = async |corrected_id: &str| {
        let line = |number| match number {
            500 => format!(r#"{{"id": "{corrected_id}", "group": "g"}}"#),
            _ if number % 7 == 0 => "{}".to_owned(),
            _ => format!(r#"{{"id": "{number}"}}"#),
        };
        let text = Vec::from_iter((1..=4000).map(line)).join("\n");
        dwell_transfer::import_messages(&shop, QUEUE, "orders", std::io::Cursor::new(text)).await
    };

    let error = import("500").await.unwrap_err().to_string();
    assert!(error.starts_with("line 500: "), "{error}");
    assert!(shop.queue_counts(QUEUE).await.unwrap().ready > 500);

    let imported = import("{g}500").await.unwrap();
    assert_eq!([imported.imported + imported.skipped, shop.queue_counts(QUEUE).await.unwrap().ready], [4000; 2]);
    assert_eq!(import("{g}500").await.unwrap().skipped, 4000);
}
