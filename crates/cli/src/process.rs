//! Process-wide setup.

pub mod logging;
pub mod malloc;
pub mod signals;
