//! Tracks namespaces and their replicas, and implements recovery.

pub mod cluster_view;
pub mod completeness;
pub mod majority;
pub mod namespace;
pub mod readiness;
pub mod recovery;
pub mod replica_health;
