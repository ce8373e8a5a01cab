//! Tests of in-process clusters that communicate over TCP. Each node has its own runtime, stores and server.

mod announcements;
mod apply_lag;
mod cluster;
mod proxy;
mod recovery;
mod invalid_requests;
mod removal;
mod replication;
mod snapshot_transfer;
mod startup;
mod stores;
mod failover;
