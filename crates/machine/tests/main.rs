//! Integration tests of the state machine. They form one executable, which is linked once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calendar_timing;
mod calendars;
mod catalog;
mod console_sessions;
mod declarations;
mod documented_rules;
mod formats;
mod jobs;
mod limits;
mod malformed_input;
mod model;
mod outboxes;
mod files;
mod partitions;
mod pinned;
mod policies;
mod prefetch;
mod promises;
mod replicas;
mod restore;
mod scale;
mod schedules;
mod time_zones;
mod transcripts;
