//! Generates passwords and TLS certificates.
//!
//! [`Authority`] and [`generate_password`] work in memory. [`local`] stores their results for a cluster on one machine.

mod password;
mod authority;
pub mod local;

pub use authority::{Authority, CERTIFICATE_LIFETIME, Identity, RENEW_BEFORE};
pub use password::generate_password;
