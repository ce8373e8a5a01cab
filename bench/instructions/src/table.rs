//! The table of instruction counts.

use crate::baseline::Comparison;
use crate::hot_path::HotPath;

/// The header row.
pub const HEADINGS: &str = "instructions / message    expected    measured   deviation   tolerance";

/// Formats the table row for one hot path.
pub fn row(path: HotPath, comparison: &Comparison) -> String {
    let cell = |value: Option<String>| value.unwrap_or_else(|| "-".to_owned());
    let expected = cell(comparison.expected.map(|figure| figure.instructions.to_string()));
    let deviation = cell(comparison.deviation_percent().map(|percent| format!("{percent:+.2} %")));
    let tolerance = cell(comparison.expected.map(|figure| format!("{} %", figure.tolerance_percent)));
    format!("{:<22}{expected:>12}{:>12}{deviation:>12}{tolerance:>12}", path.name(), comparison.measured)
}
