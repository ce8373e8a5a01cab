//! A node's persistent storage. Each module uses only those listed before it.
//!
//! | module | role |
//! |---|---|
//! | [`file`](mod@file) | durable file operations, and a checksummed format for small files |
//! | [`corruption`] | reporting and recording of corrupt files |
//! | [`verify`] | verification of RocksDB files against their embedded checksums |
//! | [`snapshot`] | snapshots: RocksDB checkpoints with a manifest |
//! | [`log`] | the Raft logs of all groups, stored in raft-engine |
//! | [`state`] | each group's state, stored in RocksDB |
//! | [`data_directory`] | the layout of a node's data directory |

pub mod file;
pub mod corruption;
pub mod verify;
pub mod snapshot;
pub mod log;
pub mod state;
pub mod data_directory;
