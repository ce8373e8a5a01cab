//! Streams a snapshot to a follower when the leader has already purged the log entries that the follower needs.

pub(super) mod receive;
pub(super) mod send;
