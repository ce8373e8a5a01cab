//! The results file, in JSON Lines format.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// The name of the results file in the output directory.
pub const FILE_NAME: &str = "results.jsonl";

/// The name of the build under test. If it has results, all other systems are compared with it.
pub const REFERENCE: &str = "dwell";
/// The name of the build under test when each recall is a call of its own.
pub const UNARY: &str = "dwell-unary";
/// The name of the other Dwell build.
pub const BEFORE: &str = "before";

/// The `(x, y)` points of a curve.
pub type Curve = Vec<(f64, f64)>;

/// The results of one measurement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// The metric values, keyed by name. Each name ends with the metric's unit.
    pub metrics: BTreeMap<String, f64>,
    /// The data series to plot. Each key names the two axes, in the form `Y by X`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub curves: BTreeMap<String, Curve>,
}

impl Outcome {
    /// Sets the value of a metric.
    pub fn set(&mut self, name: impl Into<String>, value: f64) {
        self.metrics.insert(name.into(), value);
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<_> = self.metrics.iter().map(|(name, value)| format!("{name} {value:.3}")).collect();
        formatter.write_str(&numbers.join(", "))
    }
}

/// A line of the results file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Line {
    /// The host information and command line of a benchmark run.
    Environment(BTreeMap<String, String>),
    /// The version and settings of a system.
    Settings {
        /// The system's name.
        system: String,
        /// The settings, as name-value pairs.
        settings: Vec<(String, String)>,
    },
    /// A successful measurement.
    Result {
        /// The workload's name.
        workload: String,
        /// The system's name.
        system: String,
        /// The round number, starting at 0.
        round: usize,
        /// The measured values.
        outcome: Outcome,
    },
    /// A failed measurement.
    Failure {
        /// The workload's name.
        workload: String,
        /// The name of the system under test.
        system: String,
        /// The round number, starting at 0.
        round: usize,
        /// The error message.
        error: String,
    },
}

/// A writer for the results file.
pub struct Results {
    file: File,
}

impl Results {
    /// Opens the results file in `directory` for appending. Creates the file if it does not exist.
    pub fn open(directory: &Path) -> anyhow::Result<Results> {
        std::fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let path = directory.join(FILE_NAME);
        let file = OpenOptions::new().create(true).append(true).open(&path);
        Ok(Results { file: file.with_context(|| format!("cannot write {}", path.display()))? })
    }

    /// Appends a line to the file.
    pub fn write(&mut self, line: &Line) -> anyhow::Result<()> {
        Ok(self.file.write_all(format!("{}\n", serde_json::to_string(line)?).as_bytes())?)
    }
}

/// Reads the results file in `directory`.
pub fn read(directory: &Path) -> anyhow::Result<Vec<Line>> {
    let path = directory.join(FILE_NAME);
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let line = |line| serde_json::from_str(line).with_context(|| format!("invalid line in the results file: {line}"));
    text.lines().map(line).collect()
}

/// Returns a description of this machine and run, for the report.
pub fn environment() -> Line {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.split_once(':')).map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
    };
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let command: Vec<String> = std::env::args().skip(1).collect();
    let entries = [
        ("command", format!("dwell-bench {}", command.join(" "))),
        ("processors", format!("{processors} x {}", field(&read("/proc/cpuinfo"), "model name"))),
        ("memory", field(&read("/proc/meminfo"), "MemTotal")),
        ("kernel", read("/proc/sys/kernel/osrelease").trim().to_owned()),
        ("filesystem", filesystem(&std::env::temp_dir(), &read("/proc/mounts"))),
        ("began", humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string()),
    ];
    Line::Environment(entries.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

/// Returns the type of the file system that contains `path`.
fn filesystem(path: &Path, mounts: &str) -> String {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        Some((fields.next()?, fields.next()?))
    });
    let holding = mounts.filter(|(place, _)| path.starts_with(place)).max_by_key(|(place, _)| place.len());
    holding.map(|(_, kind)| kind.to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_back_as_they_were_written() {
        let directory = tempfile::tempdir().unwrap();
        let mut outcome = Outcome::default();
        outcome.set("messages_per_second", 1.5);
        outcome.curves.insert("a by b".into(), vec![(1.0, 2.0)]);
        let lines = [
            environment(),
            Line::Result { workload: "w".into(), system: "s".into(), round: 1, outcome },
            Line::Failure { workload: "w".into(), system: "s".into(), round: 2, error: "e".into() },
        ];
        let mut results = Results::open(directory.path()).unwrap();
        lines.iter().try_for_each(|line| results.write(line)).unwrap();
        assert_eq!(read(directory.path()).unwrap(), lines);
    }

    #[test]
    fn a_path_resolves_to_the_innermost_mount() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /tmp tmpfs rw 0 0\n";
        assert_eq!(filesystem(Path::new("/tmp/x"), mounts), "tmpfs");
        assert_eq!(filesystem(Path::new("/var"), mounts), "ext4");
    }
}
