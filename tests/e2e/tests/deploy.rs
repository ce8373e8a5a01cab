//! Checks that the alerts, the dashboard and the metrics documentation match what real nodes export, and that every
//! alert has a runbook and a test. The behavior of the alerting rules is tested by `make -C deploy test`, using
//! `promtool`.

mod exported;
mod files;
mod promql;
mod slow;

use std::collections::BTreeSet;

use files::{alerts, dashboard, datasources, metrics, queries, rules, rules_tests, runbooks};

/// The metrics that no operator needs, but through which tests and benchmarks observe a node.
const OBSERVED_BY_TESTS: [&str; 10] = [
    "dwell_amqp_delivered_total",
    "dwell_api_sessions",
    "dwell_backup_last_duration_seconds",
    "dwell_connections_fenced_total",
    "dwell_node_messages",
    "dwell_node_replicas",
    "dwell_replicas_hibernated",
    "dwell_restores_total",
    "dwell_search_examined_total",
    "dwell_searches_in_flight",
];

/// Metrics about individual queues are exempt, because applications build their own dashboards from them.
#[test]
fn each_metric_is_used_by_an_alert_the_dashboard_or_a_runbook() {
    let mut texts = vec![runbooks()];
    texts.extend(queries(&rules(), &dashboard()).into_iter().map(|query| query.expression));
    let used: BTreeSet<&str> = texts.iter().flat_map(|text| promql::names(text)).collect();
    let is_used = |name: &str| {
        ["", "_bucket", "_count", "_sum"].iter().any(|suffix| used.contains(format!("{name}{suffix}").as_str()))
    };

    let mut unused = metrics();
    unused.retain(|name| !is_used(name) && !name.starts_with("dwell_queue_"));
    assert_eq!(unused, OBSERVED_BY_TESTS, "use a new metric, or remove it");
}

#[test]
fn each_alert_has_a_runbook_and_positive_and_negative_tests() {
    let documented = runbooks();
    let tests = rules_tests();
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
