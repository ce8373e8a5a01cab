//! Operations on the data directory of a stopped node.

pub mod backup;
pub mod salvage;
