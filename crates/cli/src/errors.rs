//! Error reporting.

pub mod suggestions;
mod flags;
mod hint;
pub mod revoked;
pub mod report;
