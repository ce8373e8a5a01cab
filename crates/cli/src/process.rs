//! Process-wide setup.

pub mod identity_provider;
pub mod logging;
pub mod malloc;
pub mod signals;
