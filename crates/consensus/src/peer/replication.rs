//! Log replication: one pipelined stream of append requests per follower.

mod coalesce;
pub(super) mod receive;
pub(super) mod send;
