//! Operations on the data directory of a stopped node.

pub mod restore;
pub mod salvage;

pub mod comparison;
