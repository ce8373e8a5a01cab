//! Tests that the format of log entries and stored data does not change by accident.
//!
//! Replicas must store identical data, so a failure here means that nodes with and without the change would diverge.
//! A deliberate change needs a new format, as `CONTRIBUTING.md` describes. Delete the golden files that it affects, and
//! record the missing files with this command:
//!
//! ```sh
//! WRITE_GOLDEN=1 cargo test recorded
//! ```

mod amqp;
mod calendars;
mod cluster_time;
mod consumers;
mod dead_letters;
mod jobs;
mod namespaces;
mod outboxes;
mod partitions;
mod files;
mod producers;
mod queues;
mod routing;
mod scenario;
mod schedules;
mod schema;
mod unsupported;
mod users;

use dwell_machine::Table;
use dwell_test_support::golden;

#[test]
fn a_new_cluster_matches_the_recorded_files() {
    scenario::check_log("empty", Vec::new());
}

#[test]
fn every_table_has_golden_rows() {
    let covered: Vec<Table> = golden::all_stores().iter().flat_map(scenario::tables_of).collect();
    for table in Table::ALL {
        assert!(covered.contains(&table), "no scenario has a row in {table:?}");
    }
}
