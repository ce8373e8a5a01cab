//! End-to-end tests that check user-visible guarantees against real server processes.
//!
//! All test files are modules of a single binary. This way, the tests are linked only once, and each test can start as
//! soon as another finishes. Tests run concurrently, so they must not assume an idle machine or make assertions about
//! speed.
#![allow(clippy::unwrap_used, reason = "tests")]

mod amqp;
mod apply;
mod calendar_commands;
mod command_line;
mod configuration;
mod consumer_leases;
mod deploy;
mod docs;
mod durable_producers;
mod examples;
mod fan_out;
mod follower_forwarding;
mod forwarded_port;
mod full_queue;
mod job_commands;
mod keda;
mod leader_killed;
mod load_checks;
mod long_polling;
mod manual_clock;
mod partitions;
mod slow;
mod tls;
mod traces;
