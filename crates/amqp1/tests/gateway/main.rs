//! Tests of the gateway against real nodes, with a client that controls every frame.
//!
//! The gateway runs in the test's process, so that a test can choose its limits. `tests/amqp` has the real clients.
#![allow(clippy::unwrap_used, reason = "tests")]

mod fixture;
mod raw_client;

mod consuming;
mod limits;
mod logins;
mod management;
mod mutations;
mod publishing;
