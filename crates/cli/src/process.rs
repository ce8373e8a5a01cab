//! Process-wide setup.

pub mod logging;
pub mod signals;
