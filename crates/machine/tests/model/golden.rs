//! Replays random workloads that were recorded earlier, to detect any change in the effect of its log entries.
//!
//! Each line of a golden file is a log entry in hexadecimal, followed by a checksum of the state store after that
//! entry. An empty line separates workloads. `tests/formats.rs` explains what to do if this test fails.

#![allow(clippy::unwrap_used, reason = "tests and their helpers report failures by panicking")]

use bytes::Bytes;
use dwell_machine::{Batch, Machine, MemoryStore};
use dwell_test_support::golden;
use proptest::strategy::{Strategy, ValueTree as _};
use proptest::test_runner::TestRunner;

use crate::model::determinism::log_of;
use crate::model::workload::{self, Limits};

const WORKLOADS: usize = 64;

/// Applies a log to an empty store, and returns one line per entry.
fn transcript(log: impl IntoIterator<Item = Bytes>) -> Vec<String> {
    let mut store = MemoryStore::default();
    let mut machine = Machine::open(&store).unwrap();
    let apply = |entry: Bytes| {
        let (at_ms, commands) = Batch::decode(entry.clone()).unwrap();
        machine.apply(&mut store, at_ms, commands).unwrap();
        format!("{} {:08x}", golden::hex(&entry), crc32fast::hash(golden::format_rows(&store).as_bytes()))
    };
    log.into_iter().map(apply).collect()
}

fn record() -> String {
    let workloads = workload::steps().boxed().prop_union(workload::jobs(Limits::All).boxed());
    let mut runner = TestRunner::deterministic();
    let logs = (0..WORKLOADS).map(|_| log_of(&workloads.new_tree(&mut runner).unwrap().current()).unwrap());
    logs.map(|log| transcript(log).join("\n") + "\n").collect::<Vec<_>>().join("\n")
}

#[test]
fn the_recorded_workloads_produce_the_recorded_rows() {
    for (number, workload) in golden::read_or_record("workloads.txt", record).split("\n\n").enumerate() {
        let log = workload.lines().map(|line| golden::unhex(line.split_once(' ').unwrap().0));
        for (index, (line, recorded)) in transcript(log).iter().zip(workload.lines()).enumerate() {
            assert_eq!(line, recorded, "entry {index} of workload {number}");
        }
    }
}
