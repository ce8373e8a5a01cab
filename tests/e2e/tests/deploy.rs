//! Checks that the alerts, the dashboard and the metrics documentation match what real nodes export, and that every
//! alert has a runbook and a test. The behavior of the alerting rules is tested by `make -C deploy test`, using
//! `promtool`.

mod exported;
mod files;
mod promql;

use std::collections::BTreeSet;

use dwell_client::QueueSettings;
use dwell_test_support::certificates::{Authority, environment};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use dwell_test_support::raw::{RawClient, message};

use exported::Exported;
use files::{Query, alerts, dashboard, datasources, queries, recorded, rules, rules_tests, runbooks};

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
    let environment: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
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
    let mut exported = Exported::default();
    for node in cluster.nodes() {
        let (code, text) = node.http_get("/metrics").await.unwrap();
        assert_eq!(code, 200, "{text}");
        exported.add(&text);
    }
    exported
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queries_use_exported_metrics_and_the_metrics_reference_is_up_to_date() {
    let mut exported = scrape().await;
    dwell_test_support::docs::assert_generated("reference/metrics.md", &exported.reference());

    exported.add_recorded(&recorded(&rules()));
    let queries: Vec<Query> = queries(&rules(), &dashboard());
    assert!(queries.len() > 100, "only {} queries were found", queries.len());
    let wrong: Vec<String> = queries.iter().filter_map(|query| exported.check(query).err()).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_alert_has_a_runbook_and_positive_and_negative_tests() {
    let (documented, tests) = (runbooks(), rules_tests());
    let anchors: BTreeSet<String> = documented.lines().filter_map(files::anchor).collect();
    for alert in alerts(&rules()) {
        let runbook = &alert.runbook;
        let anchor = runbook.strip_prefix("docs/operations/runbooks.md#").unwrap_or_default();
        assert!(anchors.contains(anchor), "{}: runbook {runbook:?} does not exist", alert.name);
        assert_eq!(anchor, alert.name.to_lowercase(), "the alert links to another alert's runbook");
        let fires = format!("{{alertname=\"{}\", alertstate=\"firing\", ", alert.name);
        let holds = |test: &&String| test.contains("cluster=\"holds\"") || test.contains("exp_samples: []");
        assert!(tests.iter().filter(holds).any(|test| test.contains(&fires)), "{} has no test", alert.name);
    }
}

#[test]
fn the_dashboard_uses_the_selected_data_source() {
    let used = datasources(&dashboard());
    assert_eq!(used, BTreeSet::from(["${datasource}".to_owned(), "-- Grafana --".to_owned()]));
}
