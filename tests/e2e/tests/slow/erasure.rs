//! Tests that deleted bodies leave the nodes' files, by searching the files.

use std::io::Read as _;
use std::time::Duration;

use dwell_client::{Client, NamespaceSettings, PublishMessage, QueueSettings, Target};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{TestCluster, until};
use dwell_test_support::stores::files_containing;

use crate::command_line::Shell;

/// Publishes one body for a table file and one for a blob file, and returns an incompressible part of each.
async fn publish(client: &Client, queue: &str, id: &str) -> Vec<Vec<u8>> {
    client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    let mut markers = Vec::new();
    for bytes in [120, 8000] {
        let mut body = vec![0_u8; bytes];
        std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut body).unwrap();
        markers.push(body[40..72].to_vec());
        let message = PublishMessage::new(queue, body).message_id(id).delay(Duration::from_secs(3600));
        client.publish(vec![message]).await.unwrap();
    }
    markers
}

fn found(node: &LocalNode, markers: &[Vec<u8>]) -> usize {
    markers.iter().filter(|marker| !files_containing(&node.data_directory(), marker).is_empty()).count()
}

#[tokio::test]
async fn the_command_erases_every_replica_and_a_missing_node_follows_on_its_return() {
    let cluster = TestCluster::start_nodes(3, &[]).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    cluster.client().create_namespace("shop", NamespaceSettings::default().replicas(3)).await.unwrap();
    let clients = ["default", "shop"].map(|name| cluster.client().with_namespace(name));
    let mut kept = Vec::new();
    let mut recalled = Vec::new();
    for client in &clients {
        kept.extend(publish(client, "mail", "kept").await);
        recalled.extend(publish(client, "mail", "recalled").await);
    }
    // This also moves the bodies into the databases and snapshots.
    let (code, output, errors) = shell.run("cluster erase").await;
    assert_eq!(code, Some(0), "{output}{errors}");
    let missing = cluster.node(3).unwrap();
    missing.stop().await.unwrap();
    for client in &clients {
        recalled.extend(publish(client, "mail", "recalled").await);
        client.recall(Target::message_id("mail", "recalled")).await.unwrap();
    }

    let (code, output, errors) = shell.run("cluster erase").await;
    assert!(code == Some(1) && output.contains("unreachable") && output.contains("shop"), "{output}{errors}");
    let counts: Vec<_> = cluster.nodes().iter().map(|node| (found(node, &kept), found(node, &recalled))).collect();
    assert_eq!(counts, [(4, 0), (4, 0), (4, 4)], "{output}");
    missing.start().unwrap();
    until("the node has erased", async || (found(missing, &kept), found(missing, &recalled)) == (4, 0)).await;
}

#[tokio::test]
async fn a_node_erases_without_a_command() {
    let cluster = TestCluster::start_nodes(1, &[("DWELL_ERASURE_INTERVAL_MS", "2000")]).await.unwrap();
    let client = cluster.client().with_namespace("default");
    let node = cluster.node(1).unwrap();
    let recalled = publish(&client, "mail", "recalled").await;
    until("the bodies are stored", async || found(node, &recalled) == 2).await;
    client.recall(Target::message_id("mail", "recalled")).await.unwrap();
    until("the bodies are erased", async || found(node, &recalled) == 0).await;
}
