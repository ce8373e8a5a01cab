//! Single sign-on for the web console.
//!
//! Each login writes an ordinary user record, whose role and permissions follow from the account's groups.
//! Authorization, sessions, auditing and removal then work as they do for a local user.

pub mod provider;
pub mod mapping;
mod throttle;
pub mod service;
