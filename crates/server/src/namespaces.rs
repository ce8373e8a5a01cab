//! Tracks namespaces and their replicas, and implements restore, recovery and scrubbing (checksum verification).

pub mod cluster_view;
pub mod completeness;
pub mod eraser;
pub mod majority;
pub mod namespace;
pub mod readiness;
pub mod recovery;
pub mod replica_health;
pub mod restore;
pub mod scrubber;
