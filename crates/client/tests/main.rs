//! Integration tests of the client. They form one executable, which is linked once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod advertised_addresses;
mod consumer;
mod fake;
mod jobs;
mod leader;
mod mutation_batches;
mod namespaces;
mod plans;
mod protocol_mismatch;
mod publisher;
mod publisher_chaos;
