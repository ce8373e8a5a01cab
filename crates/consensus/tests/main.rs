//! Integration tests of replication. They form one executable, which is linked once.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod peer_cluster;
mod stores;
