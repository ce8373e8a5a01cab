//! Cluster-wide protocols: cluster and namespace bootstrap, member monitoring, and the catalog lease.

pub mod bootstrap;
pub mod catalog_lease;
pub(crate) mod monitor;
pub(crate) mod namespace_bootstrap;
