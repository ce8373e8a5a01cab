//! Human-readable run results.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use dwell_checker::checkers::Report;
use dwell_jepsen::harness::{Fault, NodeId, Outcome};

use crate::scenarios::ScenarioResults;

/// The maximum number of checker violations to print for a run.
const PRINTED_MAX: usize = 20;

/// The result of one run.
#[derive(Debug)]
pub struct RunOutcome {
    pub name: String,
    pub seed: u64,
    pub report: Report,
    pub faults: Outcome,
    pub scenarios: ScenarioResults,
    /// Requested faults that the host or the server binary does not support, each with the reason.
    pub not_run: Vec<(Fault, String)>,
    /// Planned faults that had not started when the time limit was reached.
    pub remaining: Vec<Fault>,
    /// Descriptions of the recovery checks that were still failing at the end of the run.
    pub not_back: Vec<String>,
    /// Whether all queues became empty at the end.
    pub emptied: bool,
    /// The number of unexpected exits of each node.
    pub exits: BTreeMap<NodeId, u32>,
}

impl RunOutcome {
    /// Returns `true` if the run had no violations and the cluster recovered.
    pub fn passed(&self) -> bool {
        self.report.is_valid() && self.emptied && self.not_back.is_empty() && self.seen_by_nemeses().next().is_none()
    }

    /// Returns the violations detected during fault injection, such as a failure to recover from a fault. Violations
    /// found by the history checkers are not included.
    fn seen_by_nemeses(&self) -> impl Iterator<Item = String> {
        let missing = self.faults.recoveries.iter().flat_map(|recovery| {
            recovery.missing.iter().map(|missing| format!("{:.0?} after a fault was healed, {missing}", recovery.took))
        });
        missing.chain(self.faults.violations.iter().chain(&self.scenarios.violations).cloned())
    }

    /// Formats the violations and warnings that the summary table omits, one per line.
    pub fn text(&self) -> String {
        let mut lines = Vec::new();
        for (fault, reason) in &self.not_run {
            lines.push(format!("NOT RUN: {}: {reason}", fault.name()));
        }
        lines.extend(self.remaining.iter().map(|fault| format!("OUT OF TIME: {} was not injected", fault.name())));
        lines.extend(self.scenarios.skipped.iter().map(|(scenario, reason)| format!("NOT RUN: {scenario}: {reason}")));
        for (fault, _) in self.faults.injected.iter().filter(|(_, seen)| !seen) {
            lines.push(format!("NOT SEEN: {} was injected but had no observable effect", fault.name()));
        }
        lines.extend(self.report.unchecked.iter().map(|unchecked| format!("NOT CHECKED: {unchecked}")));
        lines.extend(self.exits.iter().map(|(node, exits)| format!("EXITS: n{node} had {exits} unexpected exit(s)")));
        lines.extend(
            self.not_back.iter().map(|missing| format!("VIOLATION: after the last fault was healed, {missing}")),
        );
        lines.extend(self.seen_by_nemeses().map(|missing| format!("VIOLATION: {missing}")));
        if !self.emptied {
            lines.push("VIOLATION: not all queues became empty after the last fault was healed".to_owned());
        }
        let violations = &self.report.violations;
        lines.extend(violations.iter().take(PRINTED_MAX).map(|violation| format!("VIOLATION: {violation}")));
        if violations.len() > PRINTED_MAX {
            lines.push(format!("and {} more violations", violations.len() - PRINTED_MAX));
        }
        let mut text = String::new();
        for line in lines {
            // Writing to a `String` cannot fail.
            let _ = writeln!(text, "{line}");
        }
        text
    }

    fn row(&self) -> Vec<String> {
        let summary = &self.report.summary;
        let total = |column: usize| summary.calls.values().map(|counts| counts[column]).sum::<u64>();
        let seen = self.faults.injected.iter().filter(|(_, seen)| *seen).count();
        let nodes_back = self.faults.recoveries.iter().map(|recovery| recovery.took).max().unwrap_or_default();
        let confirmed_again = summary.recoveries.iter().filter_map(|recovery| recovery.took_ms).fold(0.0, f64::max);
        vec![
            self.name.clone(),
            self.seed.to_string(),
            format!("{}/{}", seen + self.scenarios.run, self.faults.injected.len() + self.scenarios.run),
            (total(0) + total(1) + total(2)).to_string(),
            summary.confirmed.to_string(),
            summary.delivered.to_string(),
            summary.redelivered.to_string(),
            summary.duplicates.to_string(),
            total(1).to_string(),
            total(2).to_string(),
            summary.outages.len().to_string(),
            format!("{:.1} s", summary.longest_gap_ms / 1e3),
            format!("{:.1} s", confirmed_again / 1e3),
            format!("{:.1} s", nodes_back.as_secs_f64()),
            (self.report.violations.len()
                + usize::from(!self.emptied)
                + self.not_back.len()
                + self.seen_by_nemeses().count())
            .to_string(),
        ]
    }
}

/// Builds the summary table, with one row per run.
pub fn table(outcomes: &[RunOutcome]) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED);
    table.set_header([
        "run",
        "seed",
        "faults\nseen",
        "operations",
        "confirmed",
        "delivered",
        "redelivered",
        "duplicate\npublishes",
        "failed",
        "unknown",
        "outages\n>= 1 s",
        "longest\noutage",
        "write\nrecovery",
        "cluster\nrecovery",
        "violations",
    ]);
    table.add_rows(outcomes.iter().map(RunOutcome::row));
    table
}
