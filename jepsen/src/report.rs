//! Human-readable reports of a run: text tables, an HTML timeline and SVG plots.

mod fault_bands;
mod error;
mod plots;
mod tables;
mod timeline;

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;

use dwell_checker::checkers::Report;
use dwell_checker::history::History;

pub use self::error::ReportError;

pub use self::tables::text;

/// Writes all report files to `directory`, creating it if necessary.
///
/// The files are `history.jsonl`, `report.txt`, `report.json`, `timeline.html`, `latency.svg` and
/// `rate.svg`. The checkers can be rerun on `history.jsonl`.
pub fn write_all(directory: &Path, history: &History, report: &Report) -> Result<(), ReportError> {
    fs::create_dir_all(directory)?;
    let create = |name: &str| File::create(directory.join(name)).map(BufWriter::new);
    history.write_json(&mut create("history.jsonl")?)?;
    fs::write(directory.join("report.txt"), text(report))?;
    serde_json::to_writer_pretty(create("report.json")?, report)?;
    let mut page = create("timeline.html")?;
    timeline::write(history, report, &mut page)?;
    page.flush()?;
    fs::write(directory.join("latency.svg"), plots::latency(history)?)?;
    fs::write(directory.join("rate.svg"), plots::rate(history)?)?;
    Ok(())
}

#[cfg(test)]
mod tests;
