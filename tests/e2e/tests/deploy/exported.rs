//! The metrics that nodes export.

use std::collections::{BTreeMap, BTreeSet};

use super::files::{Query, Recorded};
use super::promql::{self, Selector};

/// Labels that come from the scrape configuration rather than from the nodes.
const TARGET_LABELS: [&str; 3] = ["cluster", "instance", "job"];

/// The text that precedes the table in `docs/reference/metrics.md`.
const INTRODUCTION: &str = "\
# Metrics

Every node serves these metrics at `GET /metrics` on its HTTP port, in the Prometheus text format. See
[Monitoring](../operations/monitoring.md) for scraping, alerts and the dashboard.

- **Queue metrics are replicated.** Every replica reports the same gauges and counters, and they survive a failover.
  Take the value from the namespace's leader (`dwell_namespace_is_leader`) or the maximum across nodes, never the sum.
  Queue histograms are the exception: a node records them only while it leads, so sum them across nodes.
- **A node exports at most 100 namespaces and 1,000 queues.** It exports its oldest namespaces, starting with `default`.
  Above the queue limit, each namespace gets an equal share: its first queues by name or, for histograms, its oldest
  queues. The `dwell_node_*` totals include all of the node's replicas. A leader also exports `dwell_queue_status` for up to
  100 more stalled or failing queues in each namespace, and 1,000 in all.
- **On Kubernetes, scrape with `honor_labels: true`,** as the chart's ServiceMonitor does. Otherwise, the pod's
  namespace replaces Dwell's `namespace` label.

The `dwell_raft_*` gauges describe the system group, which holds the `default` namespace. Proposal, apply, snapshot,
publish, schedule firing and stream metrics are totals across the node's replicas. A metric with labels may be absent
until its first event, and TLS metrics require TLS. Queue limits, overdue messages that await release, and individual
schedules have no metrics. Push metrics require `push_allow`, and `dwell outbox` itself serves `dwell_outbox_*`.
";

/// Scraped metrics and the outputs of recording rules, by name.
#[derive(Debug, Default)]
pub struct Exported {
    families: BTreeMap<String, Family>,
    recorded: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Default)]
struct Family {
    /// The Prometheus metric type, such as `counter`.
    kind: String,
    help: String,
    /// The observed values of each label.
    labels: BTreeMap<String, BTreeSet<String>>,
}

impl Exported {
    /// Adds the metrics from one scrape.
    pub fn add(&mut self, text: &str) {
        for line in text.lines() {
            if let Some(described) = line.strip_prefix("# TYPE ") {
                let (name, kind) = described.split_once(' ').unwrap();
                kind.clone_into(&mut self.families.entry(name.to_owned()).or_default().kind);
            } else if let Some(described) = line.strip_prefix("# HELP ") {
                let (name, help) = described.split_once(' ').unwrap();
                help.clone_into(&mut self.families.entry(name.to_owned()).or_default().help);
            } else if !line.starts_with('#') {
                let sample = promql::uses(line.rsplit_once(' ').unwrap().0).unwrap().selectors.remove(0);
                let family = self.families.iter_mut().find(|(name, family)| is_series(name, family, &sample.name));
                let (_, family) = family.unwrap_or_else(|| panic!("sample without a TYPE line: {line}"));
                for matcher in sample.matchers {
                    family.labels.entry(matcher.name).or_default().insert(matcher.value);
                }
            }
        }
    }

    /// Adds the metrics that recording rules produce.
    pub fn add_recorded(&mut self, recorded: &[Recorded]) {
        self.recorded.extend(recorded.iter().map(|rule| (rule.name.clone(), rule.labels.clone())));
    }

    /// Renders the metrics reference, sorted by name. Label values are omitted because they vary between runs.
    pub fn reference(&self) -> String {
        let mut text = format!("{INTRODUCTION}\n| Name | Type | Labels | Description |\n|---|---|---|---|\n");
        for (name, Family { kind, help, labels }) in &self.families {
            let labels: Vec<String> = labels.keys().filter(|it| *it != "le").map(|it| format!("`{it}`")).collect();
            text.push_str(&format!("| `{name}` | {kind} | {} | {} |\n", labels.join(", "), help.replace('|', "\\|")));
        }
        text
    }

    /// Checks that every metric, label and label value in the query exists.
    pub fn check(&self, query: &Query) -> Result<(), String> {
        let wrong = |what: String| Err(format!("{}: {what} in `{}`", query.place, query.expression.trim()));
        let uses = promql::uses(&query.expression).or_else(wrong_syntax(query))?;
        let mut known: BTreeSet<String> = TARGET_LABELS.map(str::to_owned).into();
        for selector in &uses.selectors {
            match self.labels(selector) {
                Ok(labels) => known.extend(labels),
                Err(problem) => return wrong(problem),
            }
        }
        match uses.grouping.iter().chain(&query.labels).find(|label| !known.contains(*label)) {
            Some(label) => wrong(format!("unknown label `{label}`")),
            None => Ok(()),
        }
    }

    /// Returns the label names of the selected metric, excluding the labels that Prometheus adds when it scrapes.
    fn labels(&self, selector: &Selector) -> Result<BTreeSet<String>, String> {
        let Selector { name, matchers } = selector;
        let found = self.families.iter().find(|(family_name, family)| is_series(family_name, family, name));
        let labels: BTreeSet<String> = match (found, self.recorded.get(name)) {
            (Some((_, family)), _) => family.labels.keys().cloned().collect(),
            (None, Some(labels)) => labels.clone(),
            // Prometheus generates `up` for each target.
            (None, None) if name == "up" => BTreeSet::new(),
            (None, None) => return Err(format!("unknown metric `{name}`")),
        };
        for matcher in matchers.iter().filter(|matcher| !TARGET_LABELS.contains(&matcher.name.as_str())) {
            if !labels.contains(&matcher.name) {
                return Err(format!("`{name}` has no label `{}`", matcher.name));
            }
            let values = found.and_then(|(_, family)| family.labels.get(&matcher.name));
            if matcher.op.to_string() == "=" && !values.is_some_and(|values| values.contains(&matcher.value)) {
                return Err(format!("the label `{}` of `{name}` is never `{}`", matcher.name, matcher.value));
            }
        }
        Ok(labels)
    }
}

fn wrong_syntax<T>(query: &Query) -> impl FnOnce(String) -> Result<T, String> {
    move |problem| Err(format!("{}: {problem}", query.place))
}

/// Returns whether `series` belongs to the given metric family. A histogram's series names always have a suffix, such
/// as `_bucket`.
fn is_series(family_name: &str, family: &Family, series: &str) -> bool {
    match series.strip_prefix(family_name) {
        Some("") => family.kind != "histogram",
        Some("_bucket" | "_count" | "_sum") => family.kind == "histogram",
        _ => false,
    }
}

#[test]
fn unknown_metrics_and_labels_are_rejected() {
    let mut exported = Exported::default();
    exported.add(
        "# HELP a is b\n# TYPE a gauge\na{state=\"on\"} 1\n# TYPE h histogram\nh_bucket{le=\"+Inf\"} 0\nh_sum 0\nh_count 0\n",
    );
    let check = |expression: &str, label: &str| {
        let query = Query {
            place: "here".to_owned(),
            expression: expression.to_owned(),
            labels: (!label.is_empty()).then(|| label.to_owned()).into_iter().collect(),
        };
        exported.check(&query)
    };
    for (expression, label) in
        [(r#"a{state="on", job="x"} == 1"#, "state"), ("sum by (le) (rate(h_bucket[5m]))", ""), ("up / h_count", "job")]
    {
        assert_eq!(check(expression, label), Ok(()));
    }
    for (expression, label, problem) in [
        ("b", "", "here: unknown metric `b` in `b`"),
        ("h", "", "here: unknown metric `h` in `h`"),
        (r#"a{stat="on"}"#, "", r#"here: `a` has no label `stat` in `a{stat="on"}`"#),
        (r#"a{state="of"}"#, "", r#"here: the label `state` of `a` is never `of` in `a{state="of"}`"#),
        ("max by (queue) (a)", "", "here: unknown label `queue` in `max by (queue) (a)`"),
        ("a", "peer", "here: unknown label `peer` in `a`"),
    ] {
        assert_eq!(check(expression, label), Err(problem.to_owned()));
    }
}
