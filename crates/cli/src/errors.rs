//! Error reporting.

pub mod suggestions;
mod flags;
mod hint;
#[cfg(not(feature = "kubernetes"))]
pub mod missing_feature;
pub mod revoked;
pub mod report;
