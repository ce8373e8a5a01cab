//! The ratios between two builds that `make -C bench ratios` checks.

use std::fmt::{self, Write as _};
use std::path::Path;

use super::latest::{Latest, Values, values};
use super::statistics::{Summary, ratio};
use crate::results::{self, BEFORE, REFERENCE, UNARY};

const SLOW: &str = "orders: slow";
const TURNOVER: &str = "orders: turnover";
const EXCHANGE_BURST: &str = "second, shuffled, delayed exchange";
const DIRECT_BURST: &str = "second, shuffled, 100 B";
/// The bounds of a rate and of a cost that must not get worse, with an allowance for noise.
const SAME_RATE: Bound = Bound::AtLeast(0.95);
const SAME_COST: Bound = Bound::AtMost(1.0 / 0.95);

const TARGETS: [Target; 21] = [
    Target::new(SLOW, "recalls_per_second", Bound::AtLeast(5.0)),
    Target::new(SLOW, "lateness_p99_ms", Bound::AtMost(0.1)),
    Target::new(SLOW, "confirm_p99_ms", Bound::None),
    Target::new(SLOW, "node_restart_with_replay_s", Bound::AtMost(0.25)),
    Target::new(SLOW, "node_restart_without_replay_s", Bound::None),
    Target::new("orders: cached", "recalls_per_second", SAME_RATE),
    Target::new("orders: warm", "recalls_per_second", Bound::None),
    Target::new("orders: warm", "file_reads_per_recall", Bound::None),
    Target::new(TURNOVER, "memory_peak_mib", Bound::AtMost(0.6)),
    Target::new(TURNOVER, "written_bytes_per_order", Bound::None),
    Target::new(TURNOVER, "disk_bytes_per_message", Bound::None),
    Target::new("orders: fill", "disk_bytes_per_message", Bound::AtMost(1.15)),
    Target::new(EXCHANGE_BURST, "lateness_p99_ms", Bound::AtMost(0.5)),
    Target::new(EXCHANGE_BURST, "burst_server_cpu_us_per_message", Bound::AtMost(0.75)),
    Target::new(EXCHANGE_BURST, "other_queue_confirm_p99_ms", Bound::AtMost(1.2)).against(DIRECT_BURST),
    Target::new(DIRECT_BURST, "all_received_after_s", SAME_COST),
    Target::new(DIRECT_BURST, "burst_server_cpu_us_per_message", SAME_COST),
    Target::new(DIRECT_BURST, "lateness_p99_ms", Bound::None),
    Target::new("a: 1 KiB, 4x256, 1 queue", "messages_per_second", SAME_RATE),
    Target::new("delayed, shuffled, 1 KiB", "drain_messages_per_second", SAME_RATE),
    Target::new("outbox: bulk, half are recalls", "relayed rows/s", Bound::AtLeast(2.0)),
];

/// The acceptable values of a ratio.
#[derive(Debug, Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
    /// The ratio is shown for information.
    None,
}

impl Bound {
    /// Returns the text for the table's last column, and whether the target is met.
    fn judge(self, ratio: Option<Summary>) -> (&'static str, bool) {
        match (self, ratio) {
            (Bound::None, _) => ("", true),
            (_, None) => ("NOT MEASURED", false),
            (Bound::AtLeast(bound), Some(ratio)) if ratio.median >= bound => ("met", true),
            (Bound::AtMost(bound), Some(ratio)) if ratio.median <= bound => ("met", true),
            _ => ("MISSED", false),
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::AtLeast(bound) => write!(formatter, "at least {bound:.2}"),
            Bound::AtMost(bound) => write!(formatter, "at most {bound:.2}"),
            Bound::None => Ok(()),
        }
    }
}

/// A bound on the ratio of a metric in this build to the same metric in the other build.
struct Target {
    /// A part of the workload's name that does not depend on its size.
    workload: &'static str,
    metric: &'static str,
    bound: Bound,
    /// Another workload of this build, which takes the place of the other build.
    against: Option<&'static str>,
}

impl Target {
    const fn new(workload: &'static str, metric: &'static str, bound: Bound) -> Target {
        Target { workload, metric, bound, against: None }
    }

    const fn against(self, workload: &'static str) -> Target {
        Target { against: Some(workload), ..self }
    }

    /// Returns the full name of the latest workload whose name contains `part`, and the values of `system` in it.
    fn find<'a>(&self, latest: &Latest<'a>, part: &str, system: &str) -> Option<(&'a str, Values)> {
        let matching = latest.outcomes.iter().filter(|(name, _)| name.contains(part));
        let measured = matching.filter_map(|(name, systems)| Some((*name, systems.get(system)?)));
        let (name, rounds) = measured.max_by_key(|(_, rounds)| rounds.keys().next_back().copied())?;
        Some((name, values(rounds, self.metric)))
    }
}

/// Prints each ratio in the results in `directory` with its target. Fails unless all targets are met.
pub fn check(directory: &Path) -> anyhow::Result<()> {
    let lines = results::read(directory)?;
    let (table, unmet) = render(&Latest::of(&lines), &TARGETS);
    print!("{table}");
    anyhow::ensure!(unmet == 0, "{unmet} targets were missed or not measured");
    Ok(())
}

/// Returns the table, and the number of its rows that do not meet their target.
fn render(latest: &Latest<'_>, targets: &[Target]) -> (String, usize) {
    let mut table =
        format!("| workload | metric | system | base | value | ratio | target | |\n|{}\n", "---|".repeat(8));
    let mut unmet = 0;
    for target in targets {
        let unary = target.find(latest, target.workload, UNARY).map(|_| UNARY);
        for system in [REFERENCE].into_iter().chain(unary) {
            let measured = target.find(latest, target.workload, system);
            let (workload, measured) = measured.unwrap_or((target.workload, Values::new()));
            let base = match target.against {
                Some(other) => target.find(latest, other, system),
                None => target.find(latest, workload, BEFORE),
            };
            let base = base.map(|(_, values)| values).unwrap_or_default();

            let ratio = ratio(&measured, &base);
            let (verdict, is_met) = target.bound.judge(ratio);
            unmet += usize::from(!is_met);

            let against = target.against.map(|other| format!(", against `{other}`")).unwrap_or_default();
            let [base, measured, ratio] = [Summary::of(base.into_values()), Summary::of(measured.into_values()), ratio]
                .map(|summary| summary.as_ref().map(Summary::to_string).unwrap_or_default());
            let Target { metric, bound, .. } = target;
            // Writing to a string cannot fail.
            let _ = writeln!(
                table,
                "| {workload} | {metric}{against} | {system} | {base} | {measured} | {ratio} | {bound} | {verdict} |"
            );
        }
    }
    (table, unmet)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Line, Outcome};

    fn result(workload: &str, system: &str, rate: f64) -> Line {
        let mut outcome = Outcome::default();
        outcome.set("rate", rate);
        Line::Result { workload: workload.into(), system: system.into(), round: 0, outcome }
    }

    #[test]
    fn a_missed_or_unmeasured_target_is_not_met() {
        let lines = [
            result("slow, 1m", BEFORE, 100.0),
            result("slow, 1m", REFERENCE, 600.0),
            result("slow, 1m", UNARY, 400.0),
            result("direct", REFERENCE, 300.0),
        ];
        let targets = [
            Target::new("slow", "rate", Bound::AtLeast(5.0)),
            Target::new("direct", "rate", Bound::AtMost(1.0)),
            Target::new("direct", "rate", Bound::AtMost(0.5)).against("slow"),
        ];

        let (table, unmet) = render(&Latest::of(&lines), &targets);
        let verdicts: Vec<_> = table.lines().skip(2).filter_map(|row| row.rsplit('|').nth(1)).map(str::trim).collect();
        assert_eq!(verdicts, ["met", "MISSED", "NOT MEASURED", "met"]);
        assert_eq!(unmet, 2);
    }
}
