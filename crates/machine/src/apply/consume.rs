//! Handlers for consumers and their leases.

pub(crate) mod receive;
pub(crate) mod settle;
pub(crate) mod lease_expiry;
pub(crate) mod session;
pub mod pull;
