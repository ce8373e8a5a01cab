//! Compares the queries and the metrics reference with what a build with every feature exports.

use std::time::Duration;

use dwell_client::QueueSettings;
use dwell_local_cluster::{free_ports, http_get};
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, dwell_command, until};
use dwell_test_support::raw::{RawClient, message};

use super::exported::Exported;
use super::files::{Query, dashboard, queries, recorded, rules};

const QUEUE: &str = "seen";

/// Starts a cluster and returns the combined metrics of its nodes.
///
/// A scrape omits metric families that have no series. Queue metrics therefore appear only if there is an active queue,
/// and peer metrics only if there are several nodes. Series whose label values are known in advance are always present.
async fn scrape() -> Exported {
    // TLS metrics are exported only if TLS is enabled.
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let files = authority.sign(&[&authority], 2090, directory.path()).unwrap();
    let environment = environment(&files, &["PEER"]);
    let mut environment: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    environment.push(("DWELL_PUSH_ALLOW", r#"["127.0.0.1"]"#));
    let cluster = TestCluster::start(&environment).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let client = cluster.client();
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let mut raw = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    raw.publish(vec![message(QUEUE, "now", None), message(QUEUE, "later", Some(50))]).await.unwrap();
    for _ in 0..2 {
        for delivery in client.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap() {
            delivery.ack().await.unwrap();
        }
    }

    // A queue's status is a label, so each status that an alert selects needs a queue.
    let stalled = QueueSettings::default().stalled_after(Duration::from_secs(1));
    let failing = QueueSettings::default().message_ttl(Duration::from_millis(1));
    for (status, settings) in [("stalled", stalled), ("failing", failing)] {
        client.declare_queue(status, settings).await.unwrap();
        raw.publish(vec![message(status, "unconsumed", None)]).await.unwrap();
        until("the queue has its status", async || {
            let (_, text) = cluster.node(leader).unwrap().http_get("/metrics").await.unwrap();
            text.contains(&format!("status=\"{status}\""))
        })
        .await;
    }

    let mut exported = Exported::default();
    for node in cluster.nodes() {
        let (code, text) = node.http_get("/metrics").await.unwrap();
        assert_eq!(code, 200, "{text}");
        exported.add(&text);
    }
    exported
}

/// Returns the metrics of an outbox relay that cannot reach its database, which is when the alerts need them most.
async fn scrape_relay() -> String {
    let ports = free_ports(2).unwrap();
    let metrics = format!("127.0.0.1:{}", ports[0]);
    let closed = format!("127.0.0.1:{}", ports[1]);
    let _relay = tokio::process::Command::from(dwell_command().unwrap())
        .arg("outbox")
        .arg(format!("--server={closed}"))
        .arg(format!("--database-url=postgres://relay@{closed}/shop"))
        .arg(format!("--metrics-listen={metrics}"))
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    until("the relay listens", async || http_get(&metrics, "/healthz", READY_TIMEOUT).await.is_ok()).await;
    http_get(&metrics, "/metrics", READY_TIMEOUT).await.unwrap().1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `outbox` and `push` features: `make test-cluster`"]
async fn queries_use_exported_metrics_and_the_metrics_reference_is_up_to_date() {
    let mut exported = scrape().await;
    exported.add(&scrape_relay().await);
    dwell_test_support::docs::assert_generated("reference/metrics.md", &exported.reference());

    exported.add_recorded(&recorded(&rules()));
    let queries: Vec<Query> = queries(&rules(), &dashboard());
    assert!(queries.len() > 100, "only {} queries were found", queries.len());
    let wrong: Vec<String> = queries.iter().filter_map(|query| exported.check(query).err()).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
