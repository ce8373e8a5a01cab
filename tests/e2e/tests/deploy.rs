//! Checks that the alerts, the dashboard and the metrics documentation match what real nodes export, and that every
//! alert has a runbook and a test. The behavior of the alerting rules is tested by `make -C deploy test`, using
//! `promtool`.

mod exported;
mod files;
mod promql;
mod slow;

use std::collections::BTreeSet;

use files::{alerts, dashboard, datasources, rules, rules_tests, runbooks};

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
