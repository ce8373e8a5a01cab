//! Connections to the cluster: node selection, leader discovery and retries.

pub(crate) mod attempt_error;
pub(crate) mod backoff;
pub(crate) mod channel;
pub(crate) mod dialer;
pub(crate) mod directory;
pub(crate) mod fence;
mod liveness;
pub(crate) mod pool;
pub(crate) mod retry;
pub(crate) mod scope;
