//! The `check` subcommand, which checks the saved history of an earlier run.

use std::fs::File;
use std::io::BufReader;

use anyhow::Context as _;
use dwell_checker::checkers::check_all;
use dwell_checker::history::History;
use dwell_jepsen::report::text;

use crate::arguments::CheckArguments;

/// Checks a saved history and prints the report. Returns `true` if there are no violations.
pub fn check(arguments: &CheckArguments) -> anyhow::Result<bool> {
    let path = arguments.directory.join("history.jsonl");
    let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    let history = History::read_json(BufReader::new(file))?;
    let report = check_all(&history);
    println!("{} events", history.events.len());
    print!("{}", text(&report));
    Ok(report.is_valid())
}
