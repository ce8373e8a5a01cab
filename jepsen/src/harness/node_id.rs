//! The node ID type.

/// A node ID. IDs start at 1.
pub type NodeId = u64;
