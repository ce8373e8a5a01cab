//! Authenticates clients and controls their access to virtual hosts.

pub mod account;
pub mod vhost;
