//! Tests compatibility with the log entries and stored data of every release.
//!
//! The golden files in `v0.1` and `v0.2` record the behavior of Dwell 0.1.0 and 0.2.0. Old and new replicas must store
//! identical data during a rolling upgrade, so a failure here means that a change would break running clusters. Never
//! regenerate the golden files of a released version. Set `WRITE_GOLDEN=1` to record files for new scenarios.

#![allow(clippy::unwrap_used, reason = "tests and their helpers report failures by panicking")]

mod amqp;
mod cluster_time;
mod consumers;
mod dead_letters;
mod jobs;
mod namespaces;
mod producers;
mod queues;
mod routing;
mod scenario;
mod schedules;
mod unsupported;
mod users;

use dwell_machine::Table;
use dwell_test_support::golden;

#[test]
fn a_new_cluster_is_compatible() {
    scenario::check_log("v0.1/empty", Vec::new());
}

#[test]
fn every_table_has_golden_rows() {
    let covered: Vec<Table> = golden::all_stores().iter().flat_map(scenario::tables_of).collect();
    for table in Table::ALL {
        assert!(covered.contains(&table), "no scenario has a row in {table:?}");
    }
}
