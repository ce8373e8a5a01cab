//! The end-to-end tests: what users rely on, tried with real server processes.
//!
//! They are one program, so that it is linked once, and so that each test begins as soon as another one ends. They share the
//! machine with each other: none may expect to have it for itself, or judge how long something took. A file of tests is a
//! module here.
#![allow(clippy::unwrap_used, reason = "tests")]

mod a_million_due_at_once;
mod all_killed;
mod amqp;
mod backup;
mod bad_days_of_namespaces;
mod bulk_recall;
mod cancelled_calls;
mod clients_of_followers;
mod clocks;
mod command_line;
mod configuration;
mod conformance;
mod consumer_killed;
mod consumer_leases;
mod damaged_files;
mod deploy;
mod disks;
mod divergence;
mod examples;
mod failed_handover;
mod fan_out;
mod frozen_follower;
mod frozen_leader;
mod identity;
mod import;
mod integrity;
mod keda;
mod kubernetes;
mod leader_killed;
mod membership;
mod memory;
mod namespace_commands;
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
mod waiting_calls;
mod wrong_input;
