//! Tests of the log store, the state machine and the lifecycle of a replica's storage.

mod deletions;
mod lifecycle;
mod log_store;
mod state_machine_replay;
mod state_machine_startup;
mod storage_suite;
mod support;
