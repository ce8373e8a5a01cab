//! Handlers for cluster administration.

pub(crate) mod cluster_time;
pub(crate) mod ids;
pub(crate) mod tzdb_update;
pub(crate) mod console_session;
pub(crate) mod user;
pub(crate) mod namespace;
