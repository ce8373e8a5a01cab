//! Where a node keeps things: the log on raft-engine, the state on RocksDB, snapshots as checkpoints.

pub mod backup;
pub mod damage;
mod disk_full;
mod durable;
pub mod enrolment;
pub mod file_list;
pub mod log;
pub mod recovery;
pub mod replicas;
mod sealed;
pub mod snapshot;
pub mod state;
pub mod verify;
