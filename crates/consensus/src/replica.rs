//! Replica management that applies to both leaders and followers.

pub mod lifecycle;
pub mod recovery;
pub mod snapshots;
pub mod hibernation;
