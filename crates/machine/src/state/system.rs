//! The components that hold data only in the system Raft group.

pub(crate) mod catalog;
pub(crate) mod users;
pub(crate) mod console_sessions;
