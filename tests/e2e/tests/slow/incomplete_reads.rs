//! Tests that stale reads from a replica that lacks data say so.

use dwell_client::{Client, Consistency, Error, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{TestCluster, until};

use crate::command_line::Shell;

const QUEUE: &str = "jobs";

/// Starts a node that has no quorum, and returns a shell that is connected to it.
async fn start_alone(node: &LocalNode) -> Shell {
    node.start().unwrap();
    until("the node responds", async || node.http_get("/healthz").await.is_ok()).await;
    Shell { servers: vec![node.client_address()] }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_from_an_incomplete_replica_says_so() {
    let mut cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let replicate = async |body: &'static str| {
        client.publish_one(PublishMessage::new(QUEUE, body)).await.unwrap();
        assert!(client.digest().await.unwrap().is_equal());
    };
    replicate("earlier").await;
    client.create_snapshot(&cluster.node(1).unwrap().client_address()).await.unwrap();
    replicate("later").await;
    let export = format!("list {QUEUE} --stale --with-bodies");
    let (code, printed, error) = Shell { servers: cluster.client_addresses() }.run(&export).await;
    assert!(code == Some(0) && printed.contains("later"), "{code:?} {printed} {error}");
    cluster.kill_all().await.unwrap();

    let damaged = cluster.node(1).unwrap();
    std::fs::remove_dir_all(damaged.data_directory().join("log")).unwrap();
    let shell = start_alone(damaged).await;
    let (code, printed, error) = shell.run(&export).await;
    assert!(
        code == Some(4) && printed.contains("earlier") && error.contains("recovering"),
        "{code:?} {printed} {error}"
    );
    let (code, _, error) = shell.run("queue describe absent --stale --output json").await;
    assert!(code == Some(4) && error.contains(r#""kind":"incomplete""#), "{code:?} {error}");
    let stale = Client::connect(shell.servers).unwrap().with_consistency(Consistency::Stale);
    assert!(matches!(stale.queue_counts(QUEUE).await, Err(Error::Incomplete(_))));

    let empty = cluster.add_node().unwrap();
    let (code, _, error) = start_alone(cluster.node(empty).unwrap()).await.run("queue list --stale").await;
    assert!(code == Some(4) && error.contains("not received any data"), "{code:?} {error}");
}
