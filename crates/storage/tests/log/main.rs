//! Raft log tests. They must not spawn processes, because a child would briefly inherit the file locks of other tests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod corruption;
mod crash;
mod erase;
mod lost_tail;
mod reopen;
mod rewrite;
mod space;
mod support;
mod writes;
