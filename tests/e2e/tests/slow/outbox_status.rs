//! The status of outboxes, as `dwell status` shows it. The test plays the relays.

use dwell_client::{Client, NamespaceSettings, OutboxReport};
use dwell_test_support::environment::{STEADY, TestCluster, has_metric, leader_status, patient, until};

use crate::command_line::Shell;

async fn report(client: &Client, name: &str, lag_ms: u64, problem: &str) {
    let report = OutboxReport { name: name.into(), lag_ms, failed_rows: 0, problem: problem.into() };
    client.report_outbox(report).await.unwrap();
}

/// Waits until the output of `dwell status` contains `text`, and returns it.
async fn status_with(shell: &Shell, text: &str) -> String {
    let mut printed = String::new();
    until(&format!("the status shows {text}"), async || {
        printed = shell.run("status").await.1;
        printed.contains(text)
    })
    .await;
    printed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_troubled_or_absent_relay_degrades_the_status_through_restarts_until_its_outbox_is_deleted() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let default = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    default.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let shop = default.with_namespace("shop");

    report(&default, "billing", 0, "1 row has failed\nhealthy: forged").await;
    let printed = status_with(&shell, r"outbox `billing` in namespace `default`: 1 row has failed\nhealthy").await;
    assert!(printed.starts_with("degraded"), "{printed}");
    assert!(shell.run("status --output json").await.1.contains("1 row has failed"));
    for node in cluster.nodes() {
        until("the metric shows the same verdict", async || has_metric(node, "dwell_cluster_health 1").await).await;
    }
    report(&default, "billing", 0, "").await;

    report(&shop, "orders", 0, "the relay is behind").await;
    status_with(&shell, "outbox `orders` in namespace `shop`: the relay is behind").await;
    let is_absent = async || {
        report(&default, "billing", 0, "").await;
        shop.list_outboxes().await.unwrap()[0].absent_since_ms.is_some()
    };
    until("the silent relay is absent", is_absent).await;
    assert_eq!(default.list_outboxes().await.unwrap()[0].warning, "");

    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    assert!(shop.list_outboxes().await.unwrap()[0].absent_since_ms.is_some(), "a restart must not hide an absence");
    assert_eq!(default.list_outboxes().await.unwrap()[0].warning, "", "a restart must not cause an absence");
    for node in cluster.nodes() {
        until("the namespace hibernates", async || has_metric(node, "dwell_replicas_hibernated 1").await).await;
        until("the absence is counted", async || has_metric(node, "dwell_node_outboxes_absent 1").await).await;
    }
    let printed = status_with(&shell, "outbox `orders` in namespace `shop`: no relay has reported for").await;
    assert!(printed.contains("The last report was: the relay is behind"), "{printed}");

    let command = printed.split('`').find_map(|part| part.strip_prefix("dwell ").filter(|it| it.contains("delete")));
    assert_eq!(shell.run(command.unwrap()).await.0, Some(0));
    report(&default, "billing", 0, "").await;
    status_with(&shell, "healthy: 3 of 3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_that_changes_only_the_lag_is_not_written_to_the_log() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    report(&client, "orders", 0, "").await;
    let before = leader_status(&client).await.last_log_index;
    for lag_ms in 1..=100 {
        report(&client, "orders", lag_ms, "").await;
    }
    // A node that has just started may still write a few entries of its own.
    assert!(leader_status(&client).await.last_log_index < before + 10);
    assert_eq!(client.list_outboxes().await.unwrap()[0].lag_ms, Some(100));
}
