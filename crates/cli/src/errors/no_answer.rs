//! The result of `dwell status` if it reaches no node.

/// The addresses that were tried. This has its own hint, because the usual one is to run `dwell status`.
#[derive(Debug, thiserror::Error)]
#[error("no node answers at {}", .0.join(", "))]
pub struct NoAnswer(pub Vec<String>);
