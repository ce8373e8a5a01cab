//! The client API, `dwell.v1`.
#![allow(clippy::doc_lazy_continuation, reason = "tonic drops one space of indentation from service comments")]

mod failure;
mod push_settings;
mod verdict;

tonic::include_proto!("dwell.v1");
