//! End-to-end tests that check user-visible guarantees against real server processes.
//!
//! All test files are modules of a single binary. This way, the tests are linked only once, and each test can start as
//! soon as another finishes. Tests run concurrently, so they must not assume an idle machine or make assertions about
//! speed.
#![allow(clippy::unwrap_used, reason = "tests")]

mod amqp;
mod backup;
mod bulk_recall;
mod cancelled_calls;
mod clocks;
mod command_line;
mod configuration;
mod consumer_killed;
mod consumer_leases;
mod corrupt_files;
mod deploy;
mod disks;
mod divergence;
mod docs;
mod examples;
mod failed_handover;
mod fan_out;
mod follower_forwarding;
mod forwarded_port;
mod frozen_follower;
mod frozen_leader;
mod full_outage;
mod identity;
mod import;
mod integrity;
mod invalid_input;
mod job_commands;
mod jobs;
mod keda;
mod leader_killed;
mod load_checks;
mod long_polling;
mod mass_release;
mod membership;
mod memory;
mod namespace_commands;
mod namespace_recovery;
mod node_authentication;
mod operating_system;
mod placement;
mod recall_races;
mod replica_lifecycle;
mod rolling_restart;
mod schedule_failover;
mod snapshot_catch_up;
mod stale_catalog;
mod tenants;
mod tls;
mod traces;
mod upgrade;
mod users;
