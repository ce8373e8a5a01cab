//! Helpers shared by the tests of several crates and by the fuzzer.
//!
//! - [`decoding`] generates malformed input, and checks that a decoder neither panics nor over-allocates.
//! - [`golden`] loads recorded log entries and state store contents.
//! - [`machine`] exercises a state machine that was given malformed input.
//! - [`stores`] dumps and copies stored state.
//!
//! The `cluster` feature adds the helpers for tests that start servers, beginning with `environment::TestCluster`.
//!
//! This crate installs a global allocator that counts allocations. A binary can have only one global allocator, so this
//! crate cannot be linked together with the allocator of the `dwell` binary.

pub mod decoding;
pub mod docs;
pub mod golden;
pub mod machine;
pub mod stores;

#[cfg(feature = "cluster")]
pub mod environment;
#[cfg(feature = "cluster")]
pub mod certificates;
#[cfg(feature = "cluster")]
pub mod collector;
#[cfg(feature = "cluster")]
pub mod login;
#[cfg(feature = "cluster")]
pub mod logs;
#[cfg(feature = "cluster")]
pub mod raw;
#[cfg(feature = "cluster")]
pub mod small_disk;
#[cfg(feature = "cluster")]
pub mod wall_clocks;
