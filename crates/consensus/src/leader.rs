//! Tasks that run on a Raft group's leader: membership changes, leadership transfers, timers and time zone database
//! updates.

pub mod error;
pub(crate) mod members;
pub mod membership;
pub mod timer;
pub mod transfer;
pub mod tzdb_update;
