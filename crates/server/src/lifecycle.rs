//! Handles graceful shutdown and detects process pauses.

pub mod pause_detector;
pub mod shutdown;
