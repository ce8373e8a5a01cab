//! Namespace placement, routing, hibernation, failover and replica moves.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use dwell_checker::load::Load;
use dwell_client::{
    Client, ConsumeOptions, Error, NamespaceSettings, PublishMessage, QueueSettings, ScheduleDefinition,
};
use dwell_local_cluster::LocalNode;
use dwell_proto::v1::Namespace;
use dwell_test_support::environment::{
    READY_TIMEOUT, STEADY, TIMEOUT, TestCluster, assert_equal_digests, binary, has_metric, leader_status, patient,
    until,
};
use futures::{StreamExt as _, stream};

use crate::command_line::Shell;
use crate::slow::integrity::random_message;

const QUEUE: &str = "orders";

/// Creates a namespace with one queue, and returns a client for the namespace.
async fn create(client: &Client, name: &str, settings: NamespaceSettings) -> Client {
    client.create_namespace(name, settings).await.unwrap();
    let within = client.with_namespace(name);
    within.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    within
}

fn replicas(replicas: u32) -> NamespaceSettings {
    NamespaceSettings::default().replicas(replicas)
}

async fn publish(client: &Client, body: &'static str) {
    client.publish_one(PublishMessage::new(QUEUE, body)).await.unwrap();
}

async fn ready(client: &Client) -> u64 {
    client.queue_counts(QUEUE).await.unwrap().ready
}

/// Waits until a namespace has a leader, has no replica move in progress, and satisfies `condition`.
async fn settled(client: &Client, name: &str, condition: impl Fn(&Namespace) -> bool) -> Namespace {
    let mut found = Namespace::default();
    until(&format!("`{name}` is placed"), async || {
        found = client.describe_namespace(name).await.unwrap_or_default();
        found.r#move.is_none() && found.leader_id.is_some() && condition(&found)
    })
    .await;
    found
}

async fn snapshot_bytes_sent(node: &LocalNode) -> usize {
    let (_, metrics) = node.http_get("/metrics").await.unwrap();
    let lines = metrics.lines().filter(|line| line.starts_with("dwell_peer_snapshot_bytes_total{"));
    lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<usize>().ok()).sum()
}

async fn all_hibernate(cluster: &TestCluster, namespaces: usize) {
    for node in cluster.nodes().iter().filter(|node| node.is_running()) {
        until("all replicas hibernate", async || {
            has_metric(node, &format!("dwell_replicas_hibernated {namespaces}")).await
        })
        .await;
    }
}

fn has_files(node: &LocalNode, namespace: &Namespace) -> bool {
    let groups = std::fs::read_dir(node.data_directory().join("groups")).unwrap();
    let group = namespace.group_id.to_string();
    groups.flatten().any(|entry| entry.file_name().to_string_lossy().split('.').next() == Some(&group))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespaces_are_isolated_and_served_by_any_node_until_deleted() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let shop = create(&client, "shop", replicas(3)).await;
    let lone = create(&client, "lone", replicas(1)).await;
    publish(&shop, "for the shop").await;
    for node in cluster.nodes() {
        // Two of the nodes do not host the namespace, so they must forward its requests.
        let options = patient().follow_leader(false).namespace("lone");
        let through = Client::connect_with([node.client_address()], options).unwrap();
        let mut consumer = through.consume(QUEUE, ConsumeOptions::default()).await.unwrap();
        through.publish_one(PublishMessage::new(QUEUE, "alone").delay(Duration::from_millis(50))).await.unwrap();
        let delivery = consumer.next().await.unwrap().unwrap();
        assert_eq!(delivery.message.body, "alone");
        delivery.ack().await.unwrap();
        consumer.close().await.unwrap();
    }
    assert_eq!((ready(&client).await, ready(&shop).await, ready(&lone).await), (0, 1, 0));
    let names: Vec<_> = client.list_namespaces().await.unwrap().into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["default", "lone", "shop"]);

    // A namespace loads the bundled time zone database when its first schedule is declared.
    let daily =
        ScheduleDefinition::cron("0 3 * * *").time_zone("Europe/Berlin").message(PublishMessage::new(QUEUE, "tick"));
    lone.declare_schedule("nightly", daily).await.unwrap();
    let status = leader_status(&lone).await;
    assert_eq!(status.tzdb_version, status.build_tzdb_version);

    let before = settled(&client, "shop", |shop| shop.messages == 1).await;
    shop.declare_queue("idle", QueueSettings::default()).await.unwrap();
    let mut consumer = shop.consume("idle", ConsumeOptions::default()).await.unwrap();
    assert!(client.delete_namespace("shop").await.unwrap());
    let ended = consumer.next().await.unwrap().map(drop).unwrap_err();
    assert!(matches!(&ended, Error::NotFound(reported) if reported.message.contains("`shop`")), "{ended:?}");
    assert_eq!(ready(&create(&client, "shop", replicas(3)).await).await, 0, "a recreated namespace should be empty");
    for node in cluster.nodes() {
        until("the files are gone", async || !has_files(node, &before)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn impossible_placements_are_refused() {
    let zone_of = |id: u64| vec![("DWELL_ZONE".into(), if id == 3 { "south" } else { "1" }.into())];
    let cluster = TestCluster::start_each(3, &[], zone_of).await.unwrap();
    let client = cluster.client();
    until("the zones are known", async || {
        client.placement().await.unwrap().nodes.iter().all(|node| !node.zone.is_empty())
    })
    .await;
    create(&client, "south", replicas(1).zone("south")).await;
    let south = settled(&client, "south", |_| true).await;
    assert_eq!(south.node_ids, [3]);

    let refusals = [
        (client.create_namespace("a", replicas(5)).await.map(drop), "`replicas` is 5, but only 3"),
        (client.create_namespace("a", replicas(2)).await.map(drop), "`replicas`"),
        (client.create_namespace("a", replicas(1).zone("west")).await.map(drop), "`west`"),
        (client.create_namespace("a b", replicas(1)).await.map(drop), "`name`"),
        (client.create_namespace("south", replicas(3)).await.map(drop), "`south`"),
        (client.update_namespace("south", replicas(3)).await.map(drop), "`replicas` is 3, but only 1"),
        (client.delete_namespace("default").await.map(drop), "`default`"),
        (
            client.drain_node(3).await.map(drop),
            "cannot drain node 3 because the remaining nodes cannot host namespace `south`",
        ),
        (client.drain_node(9).await.map(drop), "node 9 is not a member"),
        (client.cancel_drain(9).await.map(drop), "node 9 is not a member"),
        (client.remove_member(3).await.map(drop), "drain the node first"),
        (client.with_namespace("shpo").list_queues("").await.map(drop), "there is no namespace `shpo`"),
    ];
    for (outcome, expected) in refusals {
        let reported = outcome.expect_err(expected).to_string();
        assert!(reported.contains(expected), "{reported}");
    }
    assert_eq!(client.list_namespaces().await.unwrap().len(), 2);
    let placement = client.placement().await.unwrap();
    assert!(
        placement.nodes.len() == 3 && placement.moves.is_empty() && placement.nodes.iter().all(|node| !node.draining)
    );
    assert!(!client.create_namespace("south", replicas(1).zone("south")).await.unwrap().created);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hibernated_groups_wake_for_timers_and_survive_leader_failures() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = Client::connect(cluster.client_addresses()).unwrap();
    let mut namespaces = Vec::new();
    for number in 0..6 {
        namespaces.push(create(&client, &format!("tenant-{number}"), replicas(3)).await);
    }
    let are_spread = async || client.placement().await.is_ok_and(|now| now.nodes.iter().all(|node| node.leaders == 2));
    until("leaders are balanced", are_spread).await;
    let later = PublishMessage::new(QUEUE, "later").delay(Duration::from_secs(5));
    namespaces[0].publish_one(later).await.unwrap();
    let mut consumer = namespaces[0].consume(QUEUE, ConsumeOptions::default()).await.unwrap();
    all_hibernate(&cluster, 6).await;
    consumer.next().await.unwrap().unwrap().ack().await.unwrap();
    consumer.close().await.unwrap();

    all_hibernate(&cluster, 6).await;
    cluster.node(1).unwrap().pause().unwrap();
    for namespace in &namespaces {
        publish(namespace, "while one is frozen").await;
    }
    cluster.node(1).unwrap().resume().unwrap();
    until("leaders are balanced again", are_spread).await;

    all_hibernate(&cluster, 6).await;
    cluster.node(2).unwrap().kill().await.unwrap();
    for namespace in &namespaces {
        publish(namespace, "while one is dead").await;
    }
    all_hibernate(&cluster, 6).await;
    cluster.node(2).unwrap().start().unwrap();
    // The restarted node's replicas hibernate only after they have caught up.
    all_hibernate(&cluster, 6).await;

    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    for namespace in &namespaces {
        assert_eq!(ready(namespace).await, 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_move_to_a_new_node_and_off_a_drained_node_under_load() {
    // Keep the log short, so that new replicas need a snapshot.
    let mut environment = vec![("DWELL_SNAPSHOT_LOG_ENTRIES", "150"), ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "20")];
    environment.push(("DWELL_BALANCE_LEADERS", "false"));
    let mut cluster = TestCluster::start(&environment).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(3)).await;
    for name in ["a", "b", "c"] {
        publish(&create(&client, name, replicas(3)).await, "kept").await;
    }
    let load = Load { messages: 1_500, rate: 100, ..Load::default() }.start(&shop).await.unwrap();

    let fourth = cluster.add_node().unwrap();
    let node = cluster.node(fourth).unwrap();
    node.start().unwrap();
    client.add_member(fourth, node.peer_address(), node.client_address(), READY_TIMEOUT).await.unwrap();
    let holds = async |node_id: u64, replicas: u32| {
        let Ok(now) = client.placement().await else { return false };
        now.moves.is_empty() && now.nodes.iter().any(|node| node.node_id == node_id && node.replicas == replicas)
    };
    until("the new node has its share", async || holds(fourth, 3).await).await;

    // Kill the cluster's leader while a node is being drained.
    let before = settled(&client, "shop", |_| true).await;
    let drained = before.leader_id.unwrap();
    client.drain_node(drained).await.unwrap();
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    load.fault(leader.kill()).await.unwrap();
    leader.start().unwrap();
    until("the node is empty", async || holds(drained, 0).await).await;
    until("the drained node's files are deleted", async || !has_files(cluster.node(drained).unwrap(), &before)).await;

    // The drained node must be able to rejoin Raft groups in which it has voted before.
    client.cancel_drain(drained).await.unwrap();
    until("the node has its share of replicas again", async || holds(drained, 3).await).await;

    load.finish().await.unwrap();
    assert_equal_digests(&shop, 3).await;
    for name in ["a", "b", "c"] {
        assert_eq!(ready(&client.with_namespace(name)).await, 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_under_load_respects_its_rate_limit_and_copies_once() {
    const BYTES_PER_SECOND: usize = 1 << 20;
    const SECONDS: usize = 4;
    let limit = BYTES_PER_SECOND.to_string();
    let mut environment = vec![("DWELL_SNAPSHOT_LOG_ENTRIES", "100"), ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")];
    environment.push(("DWELL_MOVE_BYTES_PER_SECOND", &limit));
    let cluster = TestCluster::start_nodes(2, &environment).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(1)).await;
    for _ in 0..SECONDS * 8 {
        shop.publish_one(random_message(QUEUE, BYTES_PER_SECOND / 8)).await.unwrap();
    }
    let from = settled(&client, "shop", |_| true).await.node_ids;

    let sent = async || snapshot_bytes_sent(cluster.node(from[0]).unwrap()).await;

    let began = Instant::now();
    client.drain_node(from[0]).await.unwrap();
    // Publishing can trigger a new snapshot, so first wait for the snapshot transfer to start. New snapshots are
    // deferred only while a transfer is in progress.
    until("the snapshot transfer has started", async || sent().await >= BYTES_PER_SECOND).await;
    let publishing = async {
        loop {
            publish(&shop, "meanwhile").await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = settled(&client, "shop", |shop| shop.node_ids != from) => {}
        () = publishing => {}
    }
    // Assert only a minimum duration, so that a slow machine cannot fail the test.
    assert!(began.elapsed() > Duration::from_secs(SECONDS as u64 - 1), "{:?}", began.elapsed());
    assert!(ready(&shop).await > SECONDS as u64 * 8);
    let sent = sent().await;
    assert_eq!(sent / (SECONDS * BYTES_PER_SECOND), 1, "{sent} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_entries_move_as_a_rate_limited_snapshot() {
    const BYTES: usize = 2 << 20;
    let cluster = TestCluster::start_nodes(2, &[]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(1)).await;
    shop.publish_one(random_message(QUEUE, BYTES)).await.unwrap();
    let from = settled(&client, "shop", |_| true).await.node_ids;
    client.drain_node(from[0]).await.unwrap();
    settled(&client, "shop", |shop| shop.node_ids != from).await;
    assert!(snapshot_bytes_sent(cluster.node(from[0]).unwrap()).await >= BYTES);
    assert_eq!(ready(&shop).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaderless_move_reports_an_unknown_size() {
    // Limit the rate so that moving the replica takes a minute.
    let cluster = TestCluster::start(&[("DWELL_MOVE_BYTES_PER_SECOND", "131072")]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(1)).await;
    for _ in 0..4 {
        shop.publish_one(random_message(QUEUE, 2 << 20)).await.unwrap();
    }
    let from = settled(&client, "shop", |shop| shop.messages == 4).await.node_ids[0];
    client.drain_node(from).await.unwrap();
    let reported = async || Some(client.placement().await.ok()?.moves.first()?.bytes);
    until("the move reports its size", async || reported().await.flatten() >= Some(8 << 20)).await;
    cluster.node(from).unwrap().kill().await.unwrap();
    until("the size of the move is unknown", async || reported().await == Some(None)).await;
    assert!(Shell { servers: cluster.client_addresses() }.run_ok("cluster moves").await.contains("unknown"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_groups_elect_leaders_despite_the_election_limit() {
    const NAMESPACES: usize = 130;
    let cluster = TestCluster::start(&[("DWELL_BALANCE_LEADERS", "false")]).await.unwrap();
    let client = cluster.client();
    let names = || stream::iter(0..NAMESPACES).map(|number| format!("tenant-{number}"));
    names()
        .for_each_concurrent(8, async |name| publish(&create(&client, &name, replicas(3)).await, "kept").await)
        .await;
    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    all_hibernate(&cluster, NAMESPACES).await;
    names().for_each_concurrent(8, async |name| assert_eq!(ready(&client.with_namespace(name)).await, 1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_client_does_not_pin_a_deleted_namespaces_files() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(1)).await;
    // Store enough data to fill all flow control windows and buffers between the client and the server.
    for _ in 0..48 {
        shop.publish_one(random_message(QUEUE, 512 << 10)).await.unwrap();
    }
    let namespace = settled(&client, "shop", |_| true).await;
    let reader = cluster.client().with_namespace("shop");
    let _unread = reader.create_backup(None).await.unwrap();
    client.delete_namespace("shop").await.unwrap();
    until("the files are gone", async || !has_files(cluster.node(1).unwrap(), &namespace)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stays_down_is_replaced_and_the_replica_count_can_change() {
    let cluster = TestCluster::start_nodes(4, &[("DWELL_REPLACE_NODE_AFTER_MS", "3000")]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(3)).await;
    publish(&shop, "kept").await;
    let before = settled(&client, "shop", |_| true).await;
    let lost = cluster.node(before.leader_id.unwrap()).unwrap();
    lost.kill().await.unwrap();
    let after = settled(&client, "shop", |shop| !shop.node_ids.contains(&lost.id())).await;
    assert_eq!(BTreeSet::from_iter(after.node_ids).len(), 3);
    assert_equal_digests(&shop, 3).await;
    lost.start().unwrap();
    until("the replaced replica is deleted", async || !has_files(lost, &before)).await;

    for count in [1, 3] {
        client.update_namespace("shop", replicas(count)).await.unwrap();
        settled(&client, "shop", |shop| shop.node_ids.len() == count as usize).await;
        assert_eq!(ready(&shop).await, 1);
        assert_equal_digests(&shop, count as usize).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_lost_files_abstains_until_it_catches_up() {
    let cluster = TestCluster::start(&[("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(3)).await;
    let namespace = settled(&client, "shop", |_| true).await;
    let behind = cluster.node(1).unwrap();
    let forgetful = cluster.node(2).unwrap();
    let knowing = cluster.node(3).unwrap();
    behind.kill().await.unwrap();
    // Purge node 2's log, so that the node cannot rebuild its state store by replaying the log.
    until("node 2's log is purged", async || {
        let address = forgetful.client_address();
        shop.create_snapshot(&address).await.is_ok()
            && shop.cluster_status(&address).await.is_ok_and(|status| status.purged_index > 0)
    })
    .await;
    publish(&shop, "on two nodes").await;
    cluster.kill_all().await.unwrap();
    std::fs::remove_dir_all(forgetful.data_directory().join("groups").join(namespace.group_id.to_string())).unwrap();

    // Start nodes 1 and 2. They form a majority, but neither of them has the message.
    behind.start().unwrap();
    forgetful.start().unwrap();
    until("the replica is recreated", async || has_files(forgetful, &namespace)).await;
    let hasty =
        Client::connect_with(cluster.client_addresses(), patient().retry_deadline(Duration::from_secs(6))).unwrap();
    let counted = hasty.with_namespace("shop").queue_counts(QUEUE).await;
    assert!(matches!(counted, Err(Error::Unavailable { .. })), "{counted:?}");

    knowing.start().unwrap();
    assert_eq!(ready(&shop).await, 1);
    all_hibernate(&cluster, 1).await;
    knowing.kill().await.unwrap();
    assert_eq!(ready(&shop).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn namespaces_follow_changes_to_cluster_time() {
    const HOUR: Duration = Duration::from_secs(3600);
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(3)).await;
    shop.publish_one(PublishMessage::new(QUEUE, "in an hour").delay(HOUR)).await.unwrap();
    shop.publish_one(PublishMessage::new(QUEUE, "in three").delay(HOUR * 3)).await.unwrap();
    let clock = leader_status(&client).await.clock.unwrap();
    let later_ms = clock.cluster_time_us() / 1000 + (HOUR * 2).as_millis() as i64;
    client.set_cluster_time(Some(later_ms), &clock).await.unwrap();
    until("the first message is due", async || ready(&shop).await == 1).await;
    assert_eq!(shop.queue_counts(QUEUE).await.unwrap().scheduled, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disk_is_replaced_at_the_same_addresses() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let shop = create(&client, "shop", replicas(3)).await;
    publish(&shop, "kept").await;
    let lost = cluster.node(3).unwrap();
    lost.kill().await.unwrap();
    until("node 3 is removed", async || client.remove_member(3).await.is_ok()).await;

    let directory = tempfile::tempdir().unwrap();
    let _successor = tokio::process::Command::new(binary().unwrap())
        .env("DWELL_AMQP_ENABLED", "false")
        .env("DWELL_API_ENABLED", "false")
        .args(["server", "--join", "--node-id", "9", "--data-dir"])
        .arg(directory.path())
        .args(["--client-address", &lost.client_address(), "--peer-address", &lost.peer_address()])
        .args(["--http-address", &lost.http_address()])
        .envs(TIMEOUT)
        .env("RUST_LOG", "error")
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    client.add_member(9, lost.peer_address(), lost.client_address(), READY_TIMEOUT).await.unwrap();
    settled(&client, "shop", |shop| shop.node_ids.contains(&9)).await;
    assert_equal_digests(&shop, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_at_its_watermark_blocks_only_the_namespaces_that_depend_on_it() {
    let of_node = |id: u64| match id {
        3 => vec![
            ("DWELL_DISK_FREE_WATERMARK_BYTES".into(), (1_u64 << 44).to_string().into()),
            ("DWELL_ZONE".into(), "full".into()),
        ],
        _ => vec![("DWELL_ZONE".into(), "roomy".into())],
    };
    let cluster = TestCluster::start_each(3, &[], of_node).await.unwrap();
    let client = cluster.client();
    let are_known = async || client.placement().await.unwrap().nodes.iter().all(|it| !it.zone.is_empty());
    until("the zones are known", are_known).await;
    let everywhere = create(&client, "everywhere", replicas(3)).await;
    create(&client, "alone", replicas(1).zone("full")).await;
    let hasty = patient().retry_deadline(Duration::from_millis(200)).namespace("alone");
    let alone = Client::connect_with(cluster.client_addresses(), hasty).unwrap();
    let is_refused =
        async || matches!(alone.publish_one(PublishMessage::new(QUEUE, "")).await, Err(Error::ResourceExhausted(_)));
    until("the watermark blocks publishes", is_refused).await;
    publish(&everywhere, "has a majority with room").await;
}
