//! Tables of the results: medians, ranges, and ratios between Dwell and the other systems.

mod latest;
mod metrics;
mod statistics;
pub mod targets;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use anyhow::Context as _;

use self::latest::{Latest, Systems, values};
pub use self::statistics::Summary;
use self::statistics::ratio;
use crate::results::{self, REFERENCE};

/// The name of the report file in the output directory.
const FILE_NAME: &str = "results.md";
/// The environment properties that differ between runs on the same machine.
const RUN_PROPERTIES: [&str; 2] = ["began", "command"];

/// Reads the results in `directory`, and writes tables next to them.
pub fn write(directory: &Path) -> anyhow::Result<()> {
    let lines = results::read(directory)?;
    let latest = Latest::of(&lines);
    let path = directory.join(FILE_NAME);
    std::fs::write(&path, render(&latest)).with_context(|| format!("cannot write {}", path.display()))?;
    eprintln!("the tables are in {}", path.display());
    Ok(())
}

/// Renders the full report as Markdown.
fn render(latest: &Latest<'_>) -> String {
    let mut text = format!("# Measurements\n\n{}", environment(latest));
    for (workload, systems) in &latest.outcomes {
        text.push_str(&table(workload, systems));
    }
    for ((workload, system), failures) in &latest.failures {
        for ((_, round), error) in failures {
            // Writing to a string cannot fail.
            let _ = write!(text, "\nFailed: {workload}, {system}, round {}: {error}\n", round + 1);
        }
    }
    text
}

/// Renders the report section that describes the host, the benchmark runs and each system's settings.
fn environment(latest: &Latest<'_>) -> String {
    let mut text = String::new();
    let machine = latest.runs.last().into_iter().flat_map(|run| run.iter());
    for (name, value) in machine.filter(|(name, _)| !RUN_PROPERTIES.contains(&name.as_str())) {
        let _ = writeln!(text, "- {name}: {value}");
    }
    for run in &latest.runs {
        let [began, command] = RUN_PROPERTIES.map(|name| run.get(name).map_or("", String::as_str));
        let _ = writeln!(text, "- {began}: `{command}`");
    }
    for (system, settings) in &latest.settings {
        let _ = write!(text, "\n{system}:\n\n");
        for (name, value) in *settings {
            let _ = writeln!(text, "- {name}: {value}");
        }
    }
    text
}

/// Renders the table for one workload. Each row is a metric. The columns show each system's results and the ratios
/// between systems.
fn table(workload: &str, systems: &Systems<'_>) -> String {
    let mut names: Vec<&str> = metrics(systems).into_iter().collect();
    names.sort_by_key(|name| metrics::rank(name));
    let reference = systems.get(REFERENCE);
    let others: Vec<&str> = systems.keys().copied().filter(|name| *name != REFERENCE && reference.is_some()).collect();
    let mut head = vec![String::new()];
    head.extend(systems.keys().map(|system| (*system).to_owned()));
    head.extend(others.iter().map(|system| format!("{REFERENCE} / {system}")));
    let mut text = format!("\n## {workload}\n\n| {} |\n|{}\n", head.join(" | "), "---|".repeat(head.len()));
    for name in names {
        let mut row = vec![name.to_owned()];
        row.extend(systems.values().map(|rounds| shown(Summary::of(values(rounds, name).into_values()))));
        let of = reference.map(|rounds| values(rounds, name)).unwrap_or_default();
        row.extend(others.iter().map(|system| shown(ratio(&of, &values(&systems[system], name)))));
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
    text
}

fn metrics<'a>(systems: &Systems<'a>) -> BTreeSet<&'a str> {
    let outcomes = systems.values().flat_map(|rounds| rounds.values());
    outcomes.flat_map(|outcome| outcome.metrics.keys().map(String::as_str)).collect()
}

fn shown(summary: Option<Summary>) -> String {
    summary.map_or_else(String::new, |summary| summary.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Line, Outcome};

    fn tables(lines: &[Line]) -> String {
        render(&Latest::of(lines))
    }

    fn result(system: &str, round: usize, value: f64) -> Line {
        let mut outcome = Outcome::default();
        outcome.set("messages_per_second", value);
        Line::Result { workload: "a: x".into(), system: system.into(), round, outcome }
    }

    #[test]
    fn ratios_are_computed_per_round_and_include_their_range() {
        let lines = [
            result("dwell", 0, 100.0),
            result("nats", 0, 50.0),
            result("dwell", 1, 200.0),
            result("nats", 1, 50.0),
            result("dwell", 2, 300.0),
        ];
        let text = tables(&lines);
        assert!(
            text.contains("| messages_per_second | 200 (100 to 300) | 50.0 (50.0 to 50.0) | 3.00 (2.00 to 4.00) |"),
            "{text}"
        );
    }

    #[test]
    fn failures_are_reported() {
        let failure = Line::Failure { workload: "w".into(), system: "s".into(), round: 0, error: "why".into() };
        assert!(tables(&[failure]).contains("Failed: w, s, round 1: why"));
    }
}
