//! Data-driven scenarios that list commands next to their expected output.
//!
//! A transcript is a file of blocks. Each block has one or more input lines, a `----` line, and the expected output,
//! which ends at the next blank line. The commands in a block (see [`script::parse`]) form one log entry. A leading
//! `@TIME` sets its timestamp, and `@TIME/CHANGES` also gives the number of times that cluster time has been set.
//!
//! A block may instead contain one of these directives, which create no log entry:
//!
//! - `show QUEUE`: prints the queue's counts and totals
//! - `schedule NAME`: prints the schedule's next due time and firing history
//! - `catalog`: prints the namespaces, the draining nodes, and each user's read permissions
//! - `usage`: prints the total usage of all queues
//! - `next`: prints the time at which the next timer tick is due
//! - `restart`: reloads the state machine from its store
//! - `rows`: prints the number of rows in each table
//!
//! Every transcript starts at the current command format.
//!
//! `UPDATE_TRANSCRIPTS=1` rewrites the expected output. Review the diff before committing it.

mod admin;
mod catalog;
mod runner;
mod script;

use std::path::{Path, PathBuf};

use runner::Runner;

/// One block of a transcript.
struct Block {
    /// The comments and blank lines before the block.
    preface: String,
    input: Vec<String>,
}

/// Splits a transcript into blocks. Also returns any comments that follow the last block.
fn blocks(text: &str) -> Result<(Vec<Block>, String), String> {
    let mut blocks = Vec::new();
    let mut preface = String::new();
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            preface.push_str(line);
            preface.push('\n');
            continue;
        }
        let mut input = vec![line.to_owned()];
        loop {
            match lines.next() {
                Some("----") => break,
                Some(line) if !line.is_empty() => input.push(line.to_owned()),
                _ => return Err(format!("missing `----` line after the input `{}`", input.join("\n"))),
            }
        }
        // Skip the expected output, because the caller compares whole files.
        while lines.next_if(|line| !line.is_empty()).is_some() {}
        blocks.push(Block { preface: std::mem::take(&mut preface), input });
    }
    Ok((blocks, preface))
}

/// Runs a transcript and returns a copy in which the expected output is replaced by the actual output.
fn run(text: &str) -> Result<String, String> {
    let (blocks, ending) = blocks(text)?;
    let mut runner = Runner::new()?;
    let mut actual = String::new();
    for block in blocks {
        let outcome = runner.run(&block.input).map_err(|error| format!("{}: {error}", block.input.join("\n")))?;
        actual.push_str(&format!("{}{}\n----\n{outcome}", block.preface, block.input.join("\n")));
    }
    Ok(actual + &ending)
}

/// Describes the first line at which two texts differ.
fn first_difference(recorded: &str, actual: &str) -> String {
    let mut lines = (1..).zip(recorded.lines().zip(actual.lines()));
    match lines.find(|(_, (recorded, actual))| recorded != actual) {
        Some((number, (recorded, actual))) => format!("line {number}\n  recorded: {recorded}\n  actual:   {actual}"),
        None => "the recorded and actual output differ in length".to_owned(),
    }
}

fn check(path: &Path) -> Result<(), String> {
    let recorded = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let actual = run(&recorded)?;
    if recorded == actual {
        return Ok(());
    }
    if std::env::var_os("UPDATE_TRANSCRIPTS").is_some_and(|value| value == "1") {
        return std::fs::write(path, actual).map_err(|error| error.to_string());
    }
    Err(first_difference(&recorded, &actual))
}

#[test]
fn every_transcript_matches_its_recorded_output() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/transcripts");
    let entries = std::fs::read_dir(&directory).expect("the transcript directory should exist");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("a readable directory").path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "txt"));
    paths.sort();
    assert!(paths.len() >= 10, "only {} transcripts were found", paths.len());
    let failures: Vec<String> =
        paths.iter().filter_map(|path| check(path).err().map(|error| format!("{}: {error}", path.display()))).collect();
    assert!(failures.is_empty(), "\n{}", failures.join("\n\n"));
}

#[test]
fn changed_transcript_output_is_detected() {
    let text = "@1000 declare jobs\n----\nqueue declared already\n";
    let actual = run(text).expect("the input is well formed");
    assert_eq!(actual, "@1000 declare jobs\n----\nqueue declared\n");
    assert!(first_difference(text, &actual).contains("recorded: queue declared already"));
}

#[test]
fn invalid_transcript_input_is_refused() {
    for text in
        ["@1000 sing\n----\n", "@1000 publish jobs a dely=3\n----\n", "declare jobs\n", "@x declare jobs\n----\n"]
    {
        assert!(run(text).is_err(), "{text}");
    }
}
