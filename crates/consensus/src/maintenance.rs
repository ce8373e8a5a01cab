//! Maintenance operations on a node's stored data: backups, digests, disk space reclamation, salvage and scrubbing.

pub mod backup;
pub mod committed_log;
pub mod digest;
pub mod erasure;
pub mod reclaim;
pub mod replay;
pub mod scrub;
pub mod salvage;
