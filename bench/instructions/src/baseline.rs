//! The baseline file of expected instruction counts.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::hot_path::HotPath;

/// The default tolerance for instruction counts. It allows for small code changes and measurement noise.
///
/// Building the same source in a different directory can change the counts by 1.2% because of inlining. End-to-end runs
/// with a server and a client can vary by up to 2% because of timers and threads.
const TOLERANCE_PERCENT: f64 = 3.0;

/// The expected instruction count of a hot path.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Baseline {
    /// The number of instructions per message.
    pub instructions: u64,
    /// The allowed deviation, in either direction.
    pub tolerance_percent: f64,
}

/// The contents of the baseline file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Baselines {
    /// The compiler version that produced the baseline. Instruction counts vary between compiler versions.
    compiler: String,
    paths: BTreeMap<HotPath, Baseline>,
}

/// A measured instruction count and its baseline.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Comparison {
    /// The baseline, or `None` if no baseline has been recorded for this hot path.
    pub expected: Option<Baseline>,
    /// The measured number of instructions per message.
    pub measured: u64,
}

impl Baselines {
    /// Reads the baseline file. A missing file is treated as empty.
    pub fn read(file: &Path) -> anyhow::Result<Baselines> {
        match std::fs::read_to_string(file) {
            Ok(text) => serde_json::from_str(&text).with_context(|| file.display().to_string()),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Ok(Baselines { compiler: String::new(), paths: BTreeMap::new() })
            }
            Err(error) => Err(error).with_context(|| format!("cannot read {}", file.display())),
        }
    }

    /// Writes the baseline file, recording the current compiler version.
    pub fn write(&mut self, file: &Path) -> anyhow::Result<()> {
        self.compiler = compiler();
        let text = serde_json::to_string_pretty(self)? + "\n";
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    /// Compares a measured instruction count with the baseline for the given hot path.
    pub fn compare(&self, path: HotPath, measured: u64) -> Comparison {
        Comparison { expected: self.paths.get(&path).copied(), measured }
    }

    /// Sets the baseline of `path` to `measured`, keeping any existing tolerance.
    pub fn set(&mut self, path: HotPath, measured: u64) {
        let before = self.paths.get(&path);
        let tolerance_percent = before.map_or(TOLERANCE_PERCENT, |figure| figure.tolerance_percent);
        self.paths.insert(path, Baseline { instructions: measured, tolerance_percent });
    }

    /// Returns a hint on what to do when the measured counts differ from the baseline.
    pub fn advice(&self) -> String {
        let compiler = compiler();
        let mut advice =
            "if the change is expected, record it with `make -C bench instructions ARGS=--update`".to_owned();
        if self.compiler != compiler {
            advice += &format!("\nthe baseline was built with `{}`, but this build uses `{compiler}`", self.compiler);
        }
        advice
    }
}

impl Comparison {
    /// Returns the deviation from the baseline in percent. A negative value means fewer instructions than expected.
    pub fn deviation_percent(&self) -> Option<f64> {
        let expected = self.expected?.instructions as f64;
        Some((self.measured as f64 - expected) * 100.0 / expected)
    }

    /// Returns an error message if the baseline is missing or the measurement is outside the tolerance.
    ///
    /// An improvement is an error too, because an outdated baseline would hide a later regression.
    pub fn problem(&self, path: HotPath) -> Option<String> {
        let path = path.name();
        let measured = self.measured;
        let (Some(figure), Some(deviation)) = (self.expected, self.deviation_percent()) else {
            return Some(format!("{path}: no baseline recorded (measured {measured} instructions per message)"));
        };
        if deviation.abs() <= figure.tolerance_percent {
            return None;
        }
        let direction = if deviation > 0.0 { "more" } else { "fewer" };
        let Baseline { instructions, tolerance_percent } = figure;
        Some(format!(
            "{path}: {direction} instructions per message than expected: baseline {instructions}, measured {measured} \
             ({deviation:+.2}%, tolerance {tolerance_percent}%)"
        ))
    }
}

/// Returns the output of `rustc --version`, or an empty string if the command fails.
fn compiler() -> String {
    let output = Command::new("rustc").arg("--version").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: HotPath = HotPath::Publish;

    fn figures() -> Baselines {
        let figure = Baseline { instructions: 1000, tolerance_percent: 2.0 };
        Baselines { compiler: String::new(), paths: BTreeMap::from([(PATH, figure)]) }
    }

    #[test]
    fn a_measurement_within_the_tolerance_passes() {
        for measured in [980, 1000, 1020] {
            assert_eq!(figures().compare(PATH, measured).problem(PATH), None);
        }
    }

    #[test]
    fn deviations_are_reported_in_both_directions() {
        let problem = |measured| figures().compare(PATH, measured).problem(PATH).unwrap();
        assert_eq!(
            problem(1021),
            "publish: more instructions per message than expected: baseline 1000, measured 1021 (+2.10%, tolerance 2%)"
        );
        assert!(problem(979).starts_with("publish: fewer instructions per message than expected: baseline 1000"));
    }

    #[test]
    fn a_path_without_a_baseline_fails() {
        let other = HotPath::DecodeEntry;
        assert!(figures().compare(other, 5).problem(other).unwrap().starts_with("decode-entry: no baseline"));
    }

    #[test]
    fn an_update_keeps_the_tolerance_and_other_baselines() {
        let mut figures = figures();
        figures.set(PATH, 500);
        figures.set(HotPath::DecodeEntry, 7);
        assert_eq!(figures.paths[&PATH], Baseline { instructions: 500, tolerance_percent: 2.0 });
        assert_eq!(figures.paths[&HotPath::DecodeEntry].instructions, 7);
    }

    #[test]
    fn baselines_round_trip() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("figures.json");
        let mut figures = figures();
        figures.write(&file).unwrap();
        assert_eq!(Baselines::read(&file).unwrap(), figures);
        std::fs::write(&file, "{}").unwrap();
        assert!(Baselines::read(&file).is_err());
    }
}
