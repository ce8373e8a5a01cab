//! Tests of the state store, snapshots and exports.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod batch_read;
mod burst;
mod cache_probe;
mod counting_store;
mod digest;
mod directory;
mod erasure;
mod export;
mod groups;
mod id_lookups;
mod idle_cost;
mod integrity;
mod kill;
mod metadata_files;
mod model;
mod shuffled_backlog;
mod snapshot;
mod space;
mod support;
